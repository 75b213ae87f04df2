"""The blocking and the asynchronous interface. Both run the same asynchronous code."""

import asyncio
from collections.abc import Awaitable, Callable, Mapping
from datetime import datetime, timedelta
from typing import Any

from ._cause import Cause
from ._database import AsyncDatabase, Blocking, Database, complete
from ._declarations import Declarations
from ._delivery import Response, receive, shared_secret
from ._program import migrate
from ._routes import finish
from ._worker import exit_code, worker

_MAX_ID_BYTES = 255


class Bus[T](Declarations):
    """The events and handlers of an application with a blocking driver, whose connection or session is `T`.

    `broker` is a URL. It defaults to `AFTERCOMMIT_BROKER_URL`, and else to the database itself. `schema` holds the
    tables on PostgreSQL, and `url_keys` change the program's URL of it. `settings` are config keys of every consumer.
    """

    def __init__(
        self,
        database: Database[T],
        *,
        broker: str | None = None,
        schema: str = "aftercommit",
        url_keys: Mapping[str, str] = frozendict(),
        **settings: Any,
    ) -> None:
        super().__init__(Blocking(database), broker, schema, url_keys, settings)
        self.database = database

    def append(self, event: object, db: T | None = None, *, id: str | None = None) -> str:
        """Append an event in the transaction of `db`, and return its id. It is published if that commits.

        Raises `TransactionError` outside a transaction, and `DuplicateEventError` if the outbox has the `id`.
        """
        return complete(self.store.append(db, self.type_of(type(event)), event, id, None))

    def schedule(self, event: object, db: T | None = None, *, when: datetime | timedelta, id: str | None = None) -> str:
        """As `append`, but the event is published at a time or after a delay."""
        return complete(self.store.append(db, self.type_of(type(event)), event, id, when))

    def cancel(self, id: str, db: T | None = None) -> bool:
        """Cancel a scheduled event in the transaction of `db`. Return `False` if it is unknown or already due."""
        return complete(self.store.cancel(db, id))

    def once(self, sender: str, id: str, work: Callable[[T], object]) -> bool:
        """Commit `work(db)` once for each id of a sender, such as a webhook's. Return `False` for a duplicate."""
        return complete(_once(self, sender, id, work))

    def migrate(self) -> None:
        """Create or upgrade the inbox and outbox tables. A worker does that too."""
        complete(migrate(self))

    def receive(self, headers: Mapping[str, str], body: bytes) -> Response:
        """Handle the program's request in a route of your own application. It needs `AFTERCOMMIT_SECRET`."""
        return complete(receive(self, shared_secret(), headers, body))

    def run(self, *options: str, url: str | None = None) -> int:
        """Run a worker in the main thread until SIGTERM or Ctrl-C, and return the exit code.

        `options` are those of `aftercommit consume`. With `url`, it posts to the route that calls `receive`.
        """
        with worker(self, lambda *request: complete(receive(self, *request)), options, url) as process:
            return exit_code(process)


class AsyncBus[T](Declarations):
    """As `Bus`, for an asynchronous driver. Its handlers are `async def` functions."""

    def __init__(
        self,
        database: AsyncDatabase[T],
        *,
        broker: str | None = None,
        schema: str = "aftercommit",
        url_keys: Mapping[str, str] = frozendict(),
        **settings: Any,
    ) -> None:
        super().__init__(database, broker, schema, url_keys, settings)

    async def append(self, event: object, db: T, *, id: str | None = None) -> str:
        """See `Bus.append`."""
        return await self.store.append(db, self.type_of(type(event)), event, id, None)

    async def schedule(self, event: object, db: T, *, when: datetime | timedelta, id: str | None = None) -> str:
        """See `Bus.schedule`."""
        return await self.store.append(db, self.type_of(type(event)), event, id, when)

    async def cancel(self, id: str, db: T) -> bool:
        """See `Bus.cancel`."""
        return await self.store.cancel(db, id)

    async def once(self, sender: str, id: str, work: Callable[[T], Awaitable[object]]) -> bool:
        """See `Bus.once`."""
        return await _once(self, sender, id, work)

    async def migrate(self) -> None:
        """See `Bus.migrate`. It blocks the event loop, so call it before serving."""
        await migrate(self)

    async def receive(self, headers: Mapping[str, str], body: bytes) -> Response:
        """See `Bus.receive`."""
        return await receive(self, shared_secret(), headers, body)

    async def run(self, *options: str, url: str | None = None) -> int:
        """See `Bus.run`. The handlers run on the caller's event loop. Cancelling it shuts down gracefully."""
        loop = asyncio.get_running_loop()

        def on_loop(secret: str, headers: Mapping[str, str], body: bytes) -> Response:
            return asyncio.run_coroutine_threadsafe(receive(self, secret, headers, body), loop).result()

        with worker(self, on_loop, options, url) as process:
            try:
                return await asyncio.to_thread(exit_code, process)
            finally:
                # The requests in flight need the loop, which the end of the block would block.
                process.terminate()
                await asyncio.to_thread(process.wait)


async def _once(bus: Declarations, sender: str, message_id: str, work: Callable[[Any], object]) -> bool:
    if sender in bus.consumers:
        raise ValueError(f"{sender} is a consumer, whose records would be pruned; give the sender its own name")
    if not isinstance(message_id, str) or not 1 <= len(message_id.encode()) <= _MAX_ID_BYTES:
        raise ValueError(f"the id must be a string of 1 to {_MAX_ID_BYTES} bytes")
    async with bus.store.transaction() as db:
        if not await bus.store.claim(db, sender, None, [message_id]):
            return False
        with Cause("transaction", sender, message_id, None):
            await finish(work(db), bus.is_async, "the function of once()")
    return True
