"""Tests handlers and producers in the test's own process, on the real tables."""

import json
from collections.abc import Iterable
from dataclasses import dataclass
from datetime import datetime
from typing import Any
from uuid import uuid7

from ._bus import AsyncBus, Bus
from ._database import complete
from ._declarations import Declarations
from ._delivery import Request
from ._routes import Route


@dataclass(frozen=True)
class Scheduled:
    id: str
    at: datetime
    event: Any


class AsyncHarness:
    """As `Harness`, for an `AsyncBus`."""

    def __init__(self, bus: AsyncBus[Any]) -> None:
        self._bus: Declarations = bus

    async def deliver(
        self, event: object, *, times: int = 1, consumer: str | None = None, is_last_attempt: bool = False
    ) -> None:
        event_type = self._bus.type_of(type(event))
        routes = [route for route in self._bus.routes.values() if route.event_type is event_type]
        routes = [route for route in routes if consumer in (None, route.consumer)]
        await self._send(event_type.name, routes, json.loads(event_type.encode(event)), times, is_last_attempt)

    async def occur(self, name: str, at: datetime) -> None:
        routes = [route for route in self._bus.routes.values() if route.recurring and route.event_type.name == name]
        await self._send(name, routes, {"at": at.isoformat()}, 1, False)

    async def appended(self) -> list[Any]:
        return [event for event, _ in await self._read("outbox_events", "position")]

    async def scheduled(self) -> list[Scheduled]:
        found = await self._read("outbox_scheduled", "not_before, position, event_id")
        return [Scheduled(event_id, _as_time(at), event) for event, (at, _, event_id) in found]

    async def clear(self) -> None:
        for table in ("inbox_messages", "outbox_events", "outbox_scheduled"):
            await self._bus.store.run(f"DELETE FROM {self._bus.store.table(table)}")

    async def _send(self, name: str, routes: list[Route], data: object, times: int, is_last_attempt: bool) -> None:
        if not routes:
            raise LookupError(f"no handler takes {name}; import its module, or correct the name")
        message_id = str(uuid7())
        for route in routes * times:
            message = {"inboxconsumer": route.consumer, "inboxid": message_id, "data": data, "attempt": 1}
            message |= {"idempotencykey": f"{route.consumer}:{message_id}", "lastattempt": is_last_attempt}
            await Request(self._bus.store, route, json.dumps([message]).encode()).handle()

    async def _read(self, table: str, order: str) -> list[tuple[Any, Iterable[Any]]]:
        """Each event of a declared type, with its values of the columns in `order`."""
        store = self._bus.store
        types = {(event.name, str(event.version)): event.adapter for event in self._bus.events.values()}
        sql = f"SELECT event_type, coalesce(schema_version, '1'), payload, {order} FROM {store.table(table)}"
        return [
            (types[name, version].validate_json(bytes(payload)), values)
            for name, version, payload, *values in await store.run(f"{sql} ORDER BY {order}")
            if (name, version) in types
        ]


class Harness:
    """Delivers events to a bus's handlers, and reads its outbox. The tables must exist; see `Bus.migrate`."""

    def __init__(self, bus: Bus[Any]) -> None:
        self._harness = AsyncHarness(bus)  # type: ignore[arg-type]

    def deliver(
        self, event: object, *, times: int = 1, consumer: str | None = None, is_last_attempt: bool = False
    ) -> None:
        """Deliver one message `times` times, to one consumer or to all that handle it. A handler's error is raised."""
        complete(self._harness.deliver(event, times=times, consumer=consumer, is_last_attempt=is_last_attempt))

    def occur(self, name: str, at: datetime) -> None:
        """Run the recurring job `CONSUMER.NAME` for this time."""
        complete(self._harness.occur(name, at))

    def appended(self) -> list[Any]:
        """The events in the outbox, oldest first."""
        return complete(self._harness.appended())

    def scheduled(self) -> list[Scheduled]:
        """The scheduled events, earliest first."""
        return complete(self._harness.scheduled())

    def clear(self) -> None:
        """Delete all inbox records and events, so that the next test starts without them."""
        complete(self._harness.clear())


def _as_time(value: datetime | str) -> datetime:
    return datetime.fromisoformat(value) if isinstance(value, str) else value
