"""Publish captures, each to a new topic: replay.py BOOTSTRAP TOPIC_PREFIX CAPTURE..."""

import base64
import json
import sys
from pathlib import Path
from typing import Any

from confluent_kafka import Producer
from confluent_kafka.admin import AdminClient, NewTopic


def original_bytes(stored: Any, schemas: Any) -> bytes | None:
    if stored is None:
        return None
    if isinstance(stored, str):
        return base64.b64decode(stored)
    if "schema" in stored:
        stored["schema"] = schemas[stored["schema"]]
    return json.dumps(stored, ensure_ascii=False, separators=(",", ":")).encode()


def main(bootstrap: str, prefix: str, *captures: str) -> None:
    admin = AdminClient({"bootstrap.servers": bootstrap})
    # The lag keeps every message for the duration of a test.
    compacted = {"cleanup.policy": "compact", "min.compaction.lag.ms": "3600000"}
    # A compacted topic refuses a truncation, which has no key.
    unlimited = {"retention.ms": "-1"}
    topics = [NewTopic(prefix + name, 1, 1, config=unlimited if name == "emptied" else compacted) for name in captures]
    for creation in admin.create_topics(topics).values():
        creation.result()

    errors = []
    producer = Producer({"bootstrap.servers": bootstrap, "enable.idempotence": True, "log_level": 3})
    for name in captures:
        head, *messages = map(json.loads, Path(__file__).with_name(f"{name}.jsonl").read_bytes().splitlines())
        for key, value, headers in messages:
            producer.produce(
                prefix + name,
                key=original_bytes(key, head["schemas"]),
                value=original_bytes(value, head["schemas"]),
                headers=headers,
                on_delivery=lambda error, _: errors.append(error),
            )
    if producer.flush(60) or any(errors):
        sys.exit(f"cannot publish the captures: {next(filter(None, errors), 'timed out')}")


if __name__ == "__main__":
    main(*sys.argv[1:])
