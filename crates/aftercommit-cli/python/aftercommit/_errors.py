"""The exceptions of the package."""


class Refused(Exception):
    """Raise it in a handler if no retry can succeed. The message becomes a dead letter with this text."""


class TransactionError(RuntimeError):
    """An operation needs an open transaction, or a handler has ended its own."""


class DuplicateEventError(RuntimeError):
    """The outbox already has an event with this id."""
