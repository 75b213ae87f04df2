"""The interface of a driver's adapter."""

import re
from abc import ABC, abstractmethod
from collections.abc import AsyncIterator, Coroutine, Mapping, Sequence
from contextlib import AbstractAsyncContextManager, AbstractContextManager, asynccontextmanager
from functools import cache
from pathlib import Path
from typing import Any
from urllib.parse import quote, urlencode

type Rows = Sequence[Sequence[Any]]
type Parameters = Mapping[str, Any]

IN_MEMORY = "sqlite::memory:"

# The keys of libpq that select the server or secure the connection. A driver's other options are its own.
_SERVER_KEYS = re.compile(
    r"host|hostaddr|port|user|password|passfile|dbname|service|options|target_session_attrs|channel_binding"
    r"|(ssl|gss|require).+"
)


class Adapter(ABC):
    """What the adapters of blocking and asynchronous drivers have in common."""

    is_implicit = False
    """Whether the driver finds the current transaction itself, so that no caller passes `db`."""

    @property
    @abstractmethod
    def url(self) -> str:
        """The database's URL for the program, which starts with `postgres://` or `sqlite:`."""

    @property
    def is_sqlite(self) -> bool:
        return self.url.startswith("sqlite:")

    def close_thread(self) -> None:  # noqa: B027 - only a driver with a connection for each thread needs it
        """Release what the current thread holds, because that thread is about to end."""


class Database[T](Adapter):
    """An adapter for a blocking driver. `T` is its connection or session."""

    @abstractmethod
    def transaction(self) -> AbstractContextManager[T]:
        """Begin a transaction. The end of the block commits it, and an exception rolls it back."""

    @abstractmethod
    def in_transaction(self, db: T) -> bool:
        """Whether `db` has an open transaction that can still commit."""

    @abstractmethod
    def execute(self, db: T, sql: str, parameters: Parameters) -> Rows:
        """Run a statement whose parameters are written as `:name`, and return its rows, if any."""


class AsyncDatabase[T](Adapter):
    """An adapter for an asynchronous driver, with the methods of `Database`."""

    @abstractmethod
    def transaction(self) -> AbstractAsyncContextManager[T]: ...

    @abstractmethod
    async def in_transaction(self, db: T) -> bool: ...

    @abstractmethod
    async def execute(self, db: T, sql: str, parameters: Parameters) -> Rows: ...


class Blocking[T](AsyncDatabase[T]):
    """Lets a blocking driver use the asynchronous code, which then never suspends. See `complete`."""

    def __init__(self, database: Database[T]) -> None:
        self._database = database
        self.is_implicit = database.is_implicit

    @property
    def url(self) -> str:
        return self._database.url

    @property
    def is_sqlite(self) -> bool:
        return self._database.is_sqlite

    def close_thread(self) -> None:
        self._database.close_thread()

    @asynccontextmanager
    async def transaction(self) -> AsyncIterator[T]:
        with self._database.transaction() as db:
            yield db

    async def in_transaction(self, db: T) -> bool:
        return self._database.in_transaction(db)

    async def execute(self, db: T, sql: str, parameters: Parameters) -> Rows:
        return self._database.execute(db, sql, parameters)


def complete[R](coroutine: Coroutine[Any, Any, R]) -> R:
    """Run a coroutine that never suspends. It needs no event loop, in which Django would refuse to work."""
    try:
        coroutine.send(None)
    except StopIteration as stop:
        result: R = stop.value
        return result
    raise RuntimeError("a blocking call was suspended; use AsyncBus with an asynchronous driver")


@cache
def to_pyformat(sql: str) -> str:
    return re.sub(r":(\w+)", r"%(\1)s", sql)


def postgres_url(keys: Mapping[str, object]) -> str:
    """Create a URL from libpq's keys. The program refuses one that it cannot honour."""
    given = {key: value for key, value in keys.items() if value and _SERVER_KEYS.fullmatch(key)}
    return "postgres://?" + urlencode(given, quote_via=quote)


def sqlite_url(name: str) -> str:
    is_in_memory = name in ("", ":memory:") or "mode=memory" in name
    return IN_MEMORY if is_in_memory else "sqlite:" + quote(str(Path(name).absolute()))


def unsupported(vendor: str) -> ValueError:
    return ValueError(f"the package does not support {vendor}; use PostgreSQL or SQLite, or the HTTP protocol")
