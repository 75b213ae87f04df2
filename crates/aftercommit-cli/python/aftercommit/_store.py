"""The statements on the inbox and outbox tables."""

import json
import re
from collections.abc import AsyncIterator, Sequence
from contextlib import asynccontextmanager
from datetime import UTC, datetime, timedelta
from functools import cached_property
from typing import Any
from uuid import uuid7

from ._cause import Cause
from ._database import AsyncDatabase, Rows
from ._errors import DuplicateEventError, TransactionError
from ._events import EventType

# What must be equal when a handler appends an event again.
_CONTENT = ("destination", "event_type", "schema_version", "aggregate_id", "payload")

_NOT_COMMITTED = (
    "the handler's transaction cannot commit, because it was ended or a database error was caught; "
    "do not commit or roll back in a handler, and put a statement that may fail in a nested transaction"
)


class Store:
    def __init__(self, database: AsyncDatabase[Any], schema: str) -> None:
        if not re.fullmatch(r"[A-Za-z_][A-Za-z0-9_]{0,62}", schema):
            raise ValueError(f"the schema {schema!r} is not valid; use up to 63 letters, digits and underscores")
        self.database = database
        self.schema = schema

    @cached_property
    def is_sqlite(self) -> bool:
        return self.database.is_sqlite

    def table(self, name: str) -> str:
        return name if self.is_sqlite else f'"{self.schema}".{name}'

    @asynccontextmanager
    async def transaction(self) -> AsyncIterator[Any]:
        """Return only after a commit. Drivers turn the commit of a failed transaction into a silent rollback."""
        can_commit = False
        async with self.database.transaction() as db:
            yield db
            can_commit = await self.database.in_transaction(db)
            if not can_commit:
                raise TransactionError(_NOT_COMMITTED)
        # The driver has suppressed an exception, as psycopg does with its `Rollback`.
        if not can_commit:
            raise TransactionError(_NOT_COMMITTED)

    async def claim(self, db: Any, consumer: str, event_type: str | None, ids: Sequence[str]) -> set[str]:
        """Insert inbox records, and return the ids that had none."""
        await self._require_transaction(db, "claim a message")
        values = "json_each(:ids)" if self.is_sqlite else "json_array_elements_text(CAST(CAST(:ids AS text) AS json))"
        # The order prevents a deadlock between two batches with messages in common.
        sql = (
            f"INSERT INTO {self.table('inbox_messages')} (consumer_name, event_type, message_id) "
            f"SELECT :consumer, :type, value FROM {values} ORDER BY value ON CONFLICT DO NOTHING RETURNING message_id"
        )
        rows = await self.database.execute(db, sql, {"consumer": consumer, "type": event_type, "ids": json.dumps(ids)})
        return {row[0] for row in rows}

    async def has_record(self, consumer: str, message_id: str) -> bool:
        sql = f"SELECT 1 FROM {self.table('inbox_messages')} WHERE consumer_name = :consumer AND message_id = :id"
        return bool(await self.run(sql, consumer=consumer, id=message_id))

    async def run(self, sql: str, **parameters: object) -> Rows:
        """Run a statement in a transaction of its own."""
        async with self.database.transaction() as db:
            return await self.database.execute(db, sql, parameters)

    async def append(
        self, db: Any, event_type: EventType, event: object, given_id: str | None, when: datetime | timedelta | None
    ) -> str:
        await self._require_transaction(db, "append an event" if when is None else "schedule an event")
        key = event_type.key_of(event)
        cause = Cause.current()
        row: dict[str, object] = {
            "destination": event_type.topic,
            "event_type": event_type.name,
            "routing_key": event_type.name,
            "schema_version": str(event_type.version),
            "aggregate_id": key,
            "payload": event_type.encode(event),
            "correlation_id": cause.correlation_id if cause else None,
        }
        event_id = given_id
        if event_id is None:
            event_id = cause.next_event_id(event_type.topic, event_type.name, key) if cause else str(uuid7())
        row["event_id"] = event_id
        if when is None:
            existing = await self._insert(db, "outbox_events", row)
        else:
            row["not_before"] = _timestamp(when)
            # An earlier event with this id may have become due, and moved to that table.
            existing = await self._content(db, "outbox_events", event_id)
            existing = existing or await self._insert(db, "outbox_scheduled", row)
        is_repeated_call = given_id is None and existing == [row[column] for column in _CONTENT]
        if existing is None or is_repeated_call:
            return event_id
        fix = "give this event another id" if given_id else "a handler must create the same event on each run"
        raise DuplicateEventError(f"the outbox already has an event with the id {event_id!r}; {fix}")

    async def cancel(self, db: Any, event_id: str) -> bool:
        await self._require_transaction(db, "cancel an event")
        sql = f"DELETE FROM {self.table('outbox_scheduled')} WHERE event_id = :id RETURNING 1"
        return bool(await self.database.execute(db, sql, {"id": event_id}))

    async def _insert(self, db: Any, table: str, row: dict[str, object]) -> list[object] | None:
        """Return `None` if the row was inserted, or else the content of the one with its id."""
        values = ", ".join(f":{column}" for column in row)
        if not self.is_sqlite:
            values = values.replace(":not_before", "CAST(CAST(:not_before AS text) AS timestamptz)")
        sql = f"INSERT INTO {self.table(table)} ({', '.join(row)}) VALUES ({values}) ON CONFLICT DO NOTHING RETURNING 1"
        if await self.database.execute(db, sql, row):
            return None
        return await self._content(db, table, row["event_id"])

    async def _content(self, db: Any, table: str, event_id: object) -> list[object]:
        sql = f"SELECT {', '.join(_CONTENT)} FROM {self.table(table)} WHERE event_id = :id"
        rows = await self.database.execute(db, sql, {"id": event_id})
        return [bytes(value) if isinstance(value, memoryview) else value for row in rows for value in row]

    async def _require_transaction(self, db: Any, action: str) -> None:
        if not await self.database.in_transaction(db):
            fix = "use transaction.atomic()" if self.database.is_implicit else "begin one, and pass it as `db`"
            raise TransactionError(f"failed to {action}: it needs an open transaction that has not failed; {fix}")


def _timestamp(when: datetime | timedelta) -> str:
    if isinstance(when, timedelta):
        when = datetime.now(UTC) + when
    if when.utcoffset() is None:
        raise ValueError("the time has no time zone; add one, or pass a timedelta")
    return when.astimezone(UTC).isoformat(timespec="milliseconds").replace("+00:00", "Z")
