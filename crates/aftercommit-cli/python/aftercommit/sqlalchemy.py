"""Adapters for SQLAlchemy's engines."""

from collections.abc import AsyncIterator, Callable, Iterator
from contextlib import asynccontextmanager, contextmanager
from functools import cache
from ssl import SSLContext
from threading import get_ident
from typing import Any

from sqlalchemy import URL, Connection, Engine, event, text
from sqlalchemy.exc import InvalidRequestError, SQLAlchemyError
from sqlalchemy.orm import Session, scoped_session

# It needs greenlet, which only asynchronous applications have.
lazy from sqlalchemy.ext.asyncio import AsyncConnection, AsyncEngine, AsyncSession

from ._database import AsyncDatabase, Database, Parameters, Rows, postgres_url, sqlite_url, unsupported

# The driver begins its transaction only with the first statement.
_LIBPQ_IDLE = 0
_LIBPQ_IN_TRANSACTION = 2

# A handler's commit() then only flushes, and nothing runs after its rollback(). The `binds` of a sessionmaker would
# write through a second connection, outside the transaction.
_JOIN: dict[str, Any] = {"join_transaction_mode": "rollback_only", "binds": None}

_statement = cache(text)


class SQLAlchemy(Database[Session]):
    """Handlers get a session that `session`, a class or a `sessionmaker`, creates on this engine."""

    def __init__(self, engine: Engine, session: Callable[..., Session] = Session) -> None:
        self._engine = engine
        self._session = session

    @property
    def url(self) -> str:
        return _url(self._engine)

    @property
    def is_sqlite(self) -> bool:
        return _is_sqlite(self._engine.url)

    @contextmanager
    def transaction(self) -> Iterator[Session]:
        with self._engine.begin() as connection, self._session(bind=connection, **_JOIN) as session:
            yield session
            session.commit()

    def in_transaction(self, db: Session | Connection) -> bool:
        return _in_transaction(db() if isinstance(db, scoped_session) else db)

    def execute(self, db: Session | Connection, sql: str, parameters: Parameters) -> Rows:
        return _execute(db, sql, parameters)


class AsyncSQLAlchemy(AsyncDatabase["AsyncSession"]):
    """As `SQLAlchemy`, for an asynchronous engine."""

    def __init__(self, engine: AsyncEngine, session: Callable[..., AsyncSession] | None = None) -> None:
        self._engine = engine
        self._session = session or AsyncSession

    @property
    def url(self) -> str:
        return _url(self._engine.sync_engine)

    @property
    def is_sqlite(self) -> bool:
        return _is_sqlite(self._engine.url)

    @asynccontextmanager
    async def transaction(self) -> AsyncIterator[AsyncSession]:
        async with self._engine.begin() as connection, self._session(bind=connection, **_JOIN) as session:
            yield session
            await session.commit()

    async def in_transaction(self, db: AsyncSession | AsyncConnection) -> bool:
        return isinstance(db, AsyncSession | AsyncConnection) and await db.run_sync(_in_transaction)

    async def execute(self, db: AsyncSession | AsyncConnection, sql: str, parameters: Parameters) -> Rows:
        return await db.run_sync(_execute, sql, parameters)


def _in_transaction(db: object) -> bool:
    if isinstance(db, Session):
        # A handler's session has no transaction of its own before its first statement, and after its commit().
        is_joined = isinstance(db.bind, Connection) and db.bind.in_transaction()
        if not db.is_active or not (db.in_transaction() or is_joined):
            return False
        try:
            db = db.connection()
        except InvalidRequestError:
            return False  # A handler has rolled back.
    if not isinstance(db, Connection) or not db.in_transaction() or db.invalidated:
        return False
    pooled = db.connection
    if pooled.dbapi_connection is None or db.dialect.detect_autocommit_setting(pooled.dbapi_connection):
        return False
    if db.dialect.name == "sqlite":
        return True
    # libpq knows the state without a round trip.
    if info := getattr(pooled.driver_connection, "info", None):
        return bool(info.transaction_status in (_LIBPQ_IDLE, _LIBPQ_IN_TRANSACTION))
    try:
        db.exec_driver_sql("SELECT 1")
    except SQLAlchemyError:
        return False
    return True


def _execute(db: Session | Connection, sql: str, parameters: Parameters) -> Rows:
    if not isinstance(db, Connection):
        # A pending UPDATE must lock its row before the event gets its place in the order.
        db.flush()
        db = db.connection()
    result = db.execute(_statement(sql), parameters)
    return result.all() if result.returns_rows else []


def _is_sqlite(url: URL) -> bool:
    backend = url.get_backend_name()
    if backend not in ("postgresql", "sqlite"):
        raise unsupported(backend)
    return backend == "sqlite"


def _url(engine: Engine) -> str:
    url = engine.url
    if _is_sqlite(url):
        return sqlite_url("" if url.query.get("mode") == "memory" else url.database or "")
    keys = _connect_arguments(engine)
    # These two are asyncpg's names.
    keys.setdefault("dbname", keys.get("database"))
    match keys.get("ssl"):
        case str(mode):
            keys["sslmode"] = mode
        case True | SSLContext(check_hostname=True):
            keys["sslmode"] = "verify-full"
        case SSLContext():
            keys["sslmode"] = "require"
    return postgres_url(keys)


class _Intercepted(Exception):
    pass


def _connect_arguments(engine: Engine) -> dict[str, Any]:
    """Only this event shows `connect_args`, without which the program could connect without the application's TLS."""
    thread = get_ident()
    keys: dict[str, Any] = {}

    def intercept(_dialect: object, _record: object, _positional: object, keywords: dict[str, Any]) -> None:
        if get_ident() == thread:
            keys.update(keywords)
            raise _Intercepted

    event.listen(engine, "do_connect", intercept)
    try:
        engine.pool.recreate().connect().close()
    except _Intercepted:
        return keys
    finally:
        event.remove(engine, "do_connect", intercept)
    raise TypeError("the engine creates its own connections; subclass the adapter, and override `url`")
