"""Adapters for psycopg's pools."""

import atexit
from collections.abc import AsyncIterator, Iterator
from contextlib import asynccontextmanager, contextmanager
from typing import Any

from psycopg import AsyncConnection, AsyncCursor, Connection, Cursor
from psycopg.conninfo import conninfo_to_dict
from psycopg.pq import TransactionStatus
from psycopg.rows import tuple_row
from psycopg_pool import AsyncConnectionPool, ConnectionPool

from ._database import AsyncDatabase, Database, Parameters, Rows, postgres_url, to_pyformat


class Psycopg(Database[Connection[Any]]):
    """Handlers get a connection of this pool. `append` takes any connection."""

    def __init__(self, pool: ConnectionPool[Any]) -> None:
        self._pool = pool
        # The worker's command gives the application no other place to end the pool's threads.
        atexit.register(pool.close)

    @property
    def url(self) -> str:
        return _url(self._pool)

    @contextmanager
    def transaction(self) -> Iterator[Connection[Any]]:
        with self._pool.connection() as db, db.transaction():
            yield db

    def in_transaction(self, db: Connection[Any]) -> bool:
        return isinstance(db, Connection) and db.info.transaction_status == TransactionStatus.INTRANS

    def execute(self, db: Connection[Any], sql: str, parameters: Parameters) -> Rows:
        # The connection's own factories may expect other placeholders, or return other rows.
        with Cursor(db, row_factory=tuple_row) as cursor:
            cursor.execute(to_pyformat(sql), parameters)
            return cursor.fetchall() if cursor.rownumber is not None else []


class AsyncPsycopg(AsyncDatabase[AsyncConnection[Any]]):
    """As `Psycopg`. It opens the pool if that is not open yet."""

    def __init__(self, pool: AsyncConnectionPool[Any]) -> None:
        self._pool = pool

    @property
    def url(self) -> str:
        return _url(self._pool)

    @asynccontextmanager
    async def transaction(self) -> AsyncIterator[AsyncConnection[Any]]:
        # It can be opened only on the event loop, and the worker's command creates that.
        await self._pool.open()
        async with self._pool.connection() as db, db.transaction():
            yield db

    async def in_transaction(self, db: AsyncConnection[Any]) -> bool:
        return isinstance(db, AsyncConnection) and db.info.transaction_status == TransactionStatus.INTRANS

    async def execute(self, db: AsyncConnection[Any], sql: str, parameters: Parameters) -> Rows:
        async with AsyncCursor(db, row_factory=tuple_row) as cursor:
            await cursor.execute(to_pyformat(sql), parameters)
            return await cursor.fetchall() if cursor.rownumber is not None else []


def _url(pool: ConnectionPool[Any] | AsyncConnectionPool[Any]) -> str:
    if callable(pool.conninfo) or callable(pool.kwargs):
        raise TypeError("the pool computes its connection settings; subclass the adapter, and override `url`")
    return postgres_url(conninfo_to_dict(pool.conninfo) | (pool.kwargs or {}))
