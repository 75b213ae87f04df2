"""Event ids that are the same whenever a consumer handles the same message.

They equal those of the Rust library. Other systems deduplicate by them, so the derivation may never change.
"""

import re
from contextvars import ContextVar
from hashlib import sha256
from typing import Literal
from uuid import UUID

_TIME_ORDERED = re.compile(r"[0-9a-f]{8}-[0-9a-f]{4}-7[0-9a-f]{3}-[0-9a-f]{4}-[0-9a-f]{12}", re.IGNORECASE)

_current: ContextVar[Cause | None] = ContextVar("aftercommit_cause", default=None)


class Cause:
    """One call for one message. It is the current one inside its `with` block."""

    def __init__(
        self, call: Literal["transaction", "lease"], consumer: str, message_id: str, correlation_id: str | None
    ) -> None:
        self.correlation_id = correlation_id
        self._call = call
        self._consumer = consumer
        self._message_id = message_id
        self._ordinals: dict[bytes, int] = {}
        self._has_ended = False

    def __enter__(self) -> None:
        self._token = _current.set(self)

    def __exit__(self, *_: object) -> None:
        # A task that the call has started keeps its copy of the variable.
        self._has_ended = True
        _current.reset(self._token)

    @staticmethod
    def current() -> Cause | None:
        cause = _current.get()
        return None if cause is None or cause._has_ended else cause

    def next_event_id(self, topic: str, event_type: str, key: str | None) -> str:
        # The type is also the routing key.
        kind = _digest(topic, event_type, event_type, key or "")
        ordinal = self._ordinals.get(kind, 0) + 1
        self._ordinals[kind] = ordinal
        bits = _digest(self._call, self._consumer, self._message_id, kind, ordinal.to_bytes(8))
        if _TIME_ORDERED.fullmatch(self._message_id):
            timestamp = UUID(self._message_id).bytes[:6]
            return str(UUID(bytes=timestamp + bits[6:], version=7))
        return str(UUID(bytes=bits, version=8))


def _digest(*parts: str | bytes) -> bytes:
    encoded = [part.encode() if isinstance(part, str) else part for part in parts]
    return sha256(b"".join(len(part).to_bytes(8) + part for part in encoded)).digest()[:16]
