"""Event types, and the messages that deliver them."""

from collections.abc import Callable
from dataclasses import dataclass
from functools import cached_property
from typing import Any, TypedDict

from pydantic import AwareDatetime, BaseModel, Field, Json, TypeAdapter, ValidationError

from ._errors import Refused


class Message(BaseModel, frozen=True):
    """What is known of a delivery beside its event."""

    id: str = Field(validation_alias="inboxid")
    consumer: str = Field(validation_alias="inboxconsumer")
    """The name in the inbox, which stays the same after a rename."""
    idempotency_key: str = Field(validation_alias="idempotencykey")
    """It is the same on every attempt and replay. Pass it to the API that an external handler calls."""
    attempt: int
    is_last_attempt: bool = Field(validation_alias="lastattempt")
    correlation_id: str | None = Field(None, validation_alias="correlationid")
    headers: Json[dict[str, str]] = Field(default_factory=dict, validation_alias="messageheaders", repr=False)


class Delivery[E](Message, frozen=True):
    data: E = Field(repr=False)


class BatchItem[E](TypedDict):
    """All that a batch handler needs of a message. It is much cheaper to create than a `Delivery`."""

    inboxconsumer: str
    inboxid: str
    data: E


class Occurrence(BaseModel):
    """The body of a recurring event."""

    at: AwareDatetime


@dataclass(frozen=True, eq=False)
class EventType:
    model: type
    topic: str
    name: str
    version: int = 1
    key: Callable[[Any], object] | None = None

    @cached_property
    def adapter(self) -> TypeAdapter[Any]:
        return TypeAdapter(self.model)

    @cached_property
    def _request(self) -> TypeAdapter[list[Delivery[Any]]]:
        return TypeAdapter(list[Delivery[self.model]])  # type: ignore[name-defined]

    @cached_property
    def _batch(self) -> TypeAdapter[list[BatchItem[Any]]]:
        return TypeAdapter(list[BatchItem[self.model]])  # type: ignore[name-defined]

    def encode(self, event: object) -> bytes:
        body = self.adapter.dump_json(event, by_alias=True, round_trip=True, warnings="error")
        # An event that its consumers would refuse or misread must fail while its transaction can still roll back.
        reread = self.adapter.validate_json(body)
        if self.adapter.dump_python(reread) != self.adapter.dump_python(event):
            raise ValueError(
                f"this {self.name} changes when it is written as JSON and read again; "
                "give its fields exact types, and remove any secret field or validator that converts twice"
            )
        return body

    def key_of(self, event: object) -> str | None:
        if self.key is None:
            return None
        key = self.key(event)
        if key is None or key == "":
            raise ValueError(f"this {self.name} has no key, so it would have no order; set that field")
        return str(key)

    def decode_request(self, body: bytes) -> list[Delivery[Any]]:
        return self._decode(self._request, body)

    def decode_batch(self, body: bytes) -> list[BatchItem[Any]]:
        return self._decode(self._batch, body)

    def _decode[R](self, adapter: TypeAdapter[R], body: bytes) -> R:
        try:
            return adapter.validate_json(body)
        except ValidationError as error:
            # Without the values, because the text is logged.
            issues = [".".join(map(str, issue["loc"][1:])) + ": " + issue["msg"] for issue in error.errors()]
            raise Refused(f"invalid {self.name}: {'; '.join(issues)}") from None
