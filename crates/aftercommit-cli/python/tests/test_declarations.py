"""Mistakes that would lose or repeat work are refused."""

import os
import ssl
from functools import wraps
from typing import Annotated

import pytest
from aftercommit import AsyncBus, Bus
from aftercommit._config import config_files, environment
from aftercommit._database import complete
from aftercommit.sqlalchemy import AsyncSQLAlchemy, SQLAlchemy
from aftercommit.testing import Harness
from pydantic import AfterValidator, SecretStr, create_model
from shop import Requested
from sqlalchemy import Column, Integer, MetaData, Table, create_engine
from sqlalchemy.ext.asyncio import create_async_engine
from sqlalchemy.orm import sessionmaker


@pytest.fixture
def bus():
    bus = Bus(SQLAlchemy(create_engine("sqlite://")))
    bus.event("jobs", "job.requested", key=None)(Requested)
    return bus


def plain(job: Requested, db): ...
async def asynchronous(job: Requested, db): ...
def without_db(job: Requested): ...
def with_unknown(job: Requested, db, session): ...
def unannotated(job, db): ...


@pytest.mark.parametrize(
    ("function", "text"),
    [
        (asynchronous, "AsyncBus"),
        (without_db, "no parameter `db`"),
        (with_unknown, "session"),
        (unannotated, "expected an event type"),
    ],
)
def test_unusable_handler(bus, function, text):
    with pytest.raises(TypeError, match=text):
        bus.handler("stock")(function)


@pytest.mark.filterwarnings("ignore:coroutine")
def test_handler_whose_body_does_not_run(bus):
    bus.migrate()
    bus.handler("stock")(wraps(plain)(lambda job, db: asynchronous(job, db)))
    with pytest.raises(TypeError, match="returned a coroutine"):
        Harness(bus).deliver(Requested(name="a"))


@pytest.mark.parametrize(("kind", "value"), [(SecretStr, "a"), (Annotated[int, AfterValidator(lambda n: n * 100)], 2)])
def test_event_that_would_arrive_changed(bus, kind, value):
    model = bus.event("jobs", "job.changed", key=None)(create_model("Changed", field=kind))
    bus.migrate()
    with pytest.raises(ValueError, match="changes when"):
        bus.once("test", "1", lambda db: bus.append(model(field=value), db))


def test_second_declaration(bus):
    bus.handler("stock")(plain)
    with pytest.raises(ValueError, match="already handles"):
        bus.handler("stock")(plain)
    with pytest.raises(ValueError, match="already declared"):
        bus.event("jobs", "job.requested", key=None)(dict)


def test_misplaced_settings(bus):
    with pytest.raises(ValueError, match="verify"):
        bus.consumer("stock", verify=False)
    bus.consumer("stok", lanes=2)
    with pytest.raises(ValueError, match="no handler"):
        config_files(bus)


@pytest.mark.parametrize(
    ("scheme", "query", "arguments"),
    [
        ("asyncpg", "?ssl=verify-full", {"server_settings": {"jit": "off"}}),
        ("asyncpg", "", {"ssl": ssl.create_default_context()}),
        ("psycopg", "", {"sslmode": "verify-full", "prepare_threshold": 3}),
    ],
)
def test_url_keeps_its_password_and_tls(monkeypatch, scheme, query, arguments):
    monkeypatch.delenv("AFTERCOMMIT_BROKER_URL", raising=False)
    url = f"postgresql+{scheme}://app:a%26b%20c@db.example:6/shop{query}"
    bus = AsyncBus(AsyncSQLAlchemy(create_async_engine(url, connect_args=arguments)), url_keys={"pgbouncer": "true"})
    variables = environment(bus)
    assert variables["AFTERCOMMIT_DATABASE_URL"] == variables["AFTERCOMMIT_BROKER_URL"]
    expected = "host=db.example&dbname=shop&user=app&password=a%26b%20c&port=6&sslmode=verify-full&pgbouncer=true"
    keys = variables["AFTERCOMMIT_DATABASE_URL"].removeprefix("postgres://?").split("&")
    assert sorted(keys) == sorted([*expected.split("&"), "schema=aftercommit"])


def test_binds_of_a_sessionmaker_do_not_leave_the_transaction():
    engine = create_engine(os.environ["DATABASE_URL"].replace("postgres:", "postgresql:"))
    bound = Table("bound", MetaData(), Column("number", Integer))
    bound.create(engine)
    bus = Bus(SQLAlchemy(engine, sessionmaker(binds={bound: create_engine(engine.url)})))
    bus.migrate()

    def work(db):
        db.execute(bound.insert().values(number=1))
        db.commit()
        raise KeyError

    with pytest.raises(KeyError):
        bus.once("test", "1", work)
    assert complete(bus.store.run("SELECT number FROM bound")) == []
