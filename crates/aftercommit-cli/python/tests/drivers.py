"""Each driver behind one asynchronous interface, so that every test has one body."""

import asyncio
import inspect
from contextlib import asynccontextmanager, contextmanager, suppress
from functools import wraps

import psycopg
from aftercommit import AsyncBus, Bus
from aftercommit._database import complete
from aftercommit.django import Django
from aftercommit.psycopg import AsyncPsycopg, Psycopg
from aftercommit.sqlalchemy import AsyncSQLAlchemy, SQLAlchemy
from aftercommit.testing import AsyncHarness, Harness
from django.db import connections, transaction
from psycopg.rows import dict_row
from psycopg_pool import AsyncConnectionPool, ConnectionPool
from sqlalchemy import create_engine, text
from sqlalchemy.ext.asyncio import AsyncSession, create_async_engine
from sqlalchemy.orm import Session


async def done(result):
    return await result if inspect.isawaitable(result) else result


@asynccontextmanager
async def entered(manager):
    if hasattr(manager, "__aenter__"):
        async with manager as value:
            yield value
    else:
        with manager as value:
            yield value


class Driver:
    def __init__(self, adapter, is_async):
        self.adapter = adapter
        self.runner = asyncio.Runner() if is_async else None

    def bus(self, **options):
        return (AsyncBus if self.runner else Bus)(self.adapter, **options)

    def harness(self, bus):
        return (AsyncHarness if self.runner else Harness)(bus)

    def run(self, result):
        return self.runner.run(done(result)) if self.runner else complete(done(result))

    def function(self, function):
        """Turns an asynchronous function into one that the driver's bus accepts."""
        return function if self.runner else wraps(function)(lambda *a, **k: complete(function(*a, **k)))

    def close(self):
        self.run(self.dispose())
        if self.runner:
            self.runner.close()


class DjangoDriver(Driver):
    def __init__(self, alias):
        super().__init__(Django(alias), is_async=False)
        self.alias = alias

    def execute(self, db, sql):
        connections[self.alias].cursor().execute(sql)

    def begin(self):
        return transaction.atomic(self.alias)

    def nested(self, db):
        return self.begin()

    def roll_back(self, db):
        transaction.set_rollback(True, self.alias)

    @contextmanager
    def outside(self):
        yield None

    def dispose(self):
        connections[self.alias].close()


class SQLAlchemyDriver(Driver):
    def __init__(self, url, is_async=False):
        self.engine = (create_async_engine if is_async else create_engine)(url)
        self.session = AsyncSession if is_async else Session
        super().__init__((AsyncSQLAlchemy if is_async else SQLAlchemy)(self.engine), is_async)

    def execute(self, db, sql):
        return db.execute(text(sql))

    @asynccontextmanager
    async def begin(self, **options):
        async with entered(self.session(self.engine.execution_options(**options))) as db, entered(db.begin()):
            yield db

    def nested(self, db):
        return db.begin_nested()

    async def roll_back(self, db):
        await done(db.rollback())
        with suppress(Exception):
            await done(db.execute(text("INSERT INTO effects (name) VALUES ('after the rollback')")))
            await done(db.commit())

    def outside(self):
        return self.session(self.engine)

    def dispose(self):
        return self.engine.dispose()


class PsycopgDriver(Driver):
    def __init__(self, url, is_async=False):
        options = {"kwargs": {"row_factory": dict_row}, "min_size": 1, "max_size": 4, "open": not is_async}
        self.pool = (AsyncConnectionPool if is_async else ConnectionPool)(url, **options)
        super().__init__((AsyncPsycopg if is_async else Psycopg)(self.pool), is_async)

    def execute(self, db, sql):
        return db.execute(sql)

    def begin(self):
        return self.adapter.transaction()

    def nested(self, db):
        return db.transaction()

    def roll_back(self, db):
        raise psycopg.Rollback

    def outside(self):
        return self.pool.connection()

    def dispose(self):
        return self.pool.close()


DRIVERS = {
    "django-postgres": lambda url, file: DjangoDriver("default"),
    "django-sqlite": lambda url, file: DjangoDriver("file"),
    "sqlalchemy-psycopg": lambda url, file: SQLAlchemyDriver(url.replace("postgres:", "postgresql+psycopg:")),
    "sqlalchemy-sqlite": lambda url, file: SQLAlchemyDriver(f"sqlite:///{file}"),
    "sqlalchemy-memory": lambda url, file: SQLAlchemyDriver("sqlite://"),
    "sqlalchemy-asyncpg": lambda url, file: SQLAlchemyDriver(url.replace("postgres:", "postgresql+asyncpg:"), True),
    "sqlalchemy-async-psycopg": lambda url, file: SQLAlchemyDriver(url.replace("postgres:", "postgresql:"), True),
    "sqlalchemy-aiosqlite": lambda url, file: SQLAlchemyDriver(f"sqlite+aiosqlite:///{file}", True),
    "psycopg": lambda url, file: PsycopgDriver(url),
    "psycopg-async": lambda url, file: PsycopgDriver(url, True),
}
