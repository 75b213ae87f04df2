"""Runs check_letters.py, with the same arguments, and expects the reason for a missing id to name the fix."""

import importlib
import sys

MISSING_ID: str = (
    "no message id; choose where it is with Consumer::ids: IdPolicy::json(pointer), IdSource::CloudEvents, "
    "IdSource::Fields (headers, key), IdPolicy::from_fn, or IdPolicy::position() if the broker has positions; "
    "for `aftercommit consume`, set `id` in the config file"
)


def main() -> None:
    # By name, so that mypy does not follow the import into files without annotations.
    checker = importlib.import_module("check_letters")
    checker.REASONS["no-id"] = MISSING_ID
    sys.exit(checker.main())


if __name__ == "__main__":
    main()
