"""Appending, scheduling, cancelling and deduplicating, and the harness that shows them."""

import os
from datetime import UTC, datetime, timedelta, timezone

import psycopg
import pytest
from aftercommit import DuplicateEventError, TransactionError
from aftercommit.testing import Scheduled
from drivers import SQLAlchemyDriver, done, entered
from shop import Done, Requested

LATER = datetime(2040, 1, 1, 3, tzinfo=timezone(timedelta(hours=1)))


def within(shop, manager, work):
    async def run():
        async with entered(manager) as db:
            return await done(work(db))

    return shop.driver.run(run())


def commit(shop, work):
    return within(shop, shop.driver.begin(), work)


def test_nothing_runs_outside_a_transaction(shop):
    bus = shop.bus
    for work in (
        lambda db: bus.append(Done("a"), db),
        lambda db: bus.append(Done("a"), None),
        lambda db: bus.schedule(Done("a"), db, when=LATER),
        lambda db: bus.cancel("a", db),
    ):
        with pytest.raises(TransactionError):
            within(shop, shop.driver.outside(), work)
    assert shop.driver.run(shop.harness.appended()) == []


def test_autocommit_is_no_transaction(shop):
    if not isinstance(shop.driver, SQLAlchemyDriver):
        pytest.skip("only SQLAlchemy begins without the database")
    with pytest.raises(TransactionError):
        within(shop, shop.driver.begin(isolation_level="AUTOCOMMIT"), lambda db: shop.bus.append(Done("a"), db))


def test_event_commits_and_rolls_back_with_its_transaction(shop):
    async def fail(db):
        await done(shop.bus.append(Done("lost"), db))
        raise KeyError

    with pytest.raises(KeyError):
        commit(shop, fail)
    event = Done("é", "\\ \0 % :name")
    commit(shop, lambda db: shop.bus.append(event, db))
    assert shop.driver.run(shop.harness.appended()) == [event]


def test_event_that_no_consumer_could_read_or_order_is_refused(shop):
    for event, text in ((Done(""), "no key"), (Done("a", 7), "note"), (object(), "expected an event type")):
        with pytest.raises(Exception, match=text):
            commit(shop, lambda db, event=event: shop.bus.append(event, db))
    with pytest.raises(ValueError, match="time zone"):
        commit(shop, lambda db: shop.bus.schedule(Done("a"), db, when=LATER.replace(tzinfo=None)))


def test_given_id_must_be_new(shop):
    commit(shop, lambda db: shop.bus.append(Done("a"), db, id="a"))
    with pytest.raises(DuplicateEventError):
        commit(shop, lambda db: shop.bus.append(Done("a"), db, id="a"))
    with pytest.raises(DuplicateEventError):
        commit(shop, lambda db: shop.bus.schedule(Done("a"), db, when=LATER, id="a"))


def test_scheduled_event_can_be_cancelled_once(shop):
    commit(shop, lambda db: shop.bus.schedule(Done("a"), db, when=LATER, id="a"))
    soon = commit(shop, lambda db: shop.bus.schedule(Done("b"), db, when=timedelta(minutes=15)))
    first, second = shop.driver.run(shop.harness.scheduled())
    assert first.id == soon
    assert datetime.now(UTC) < first.at <= datetime.now(UTC) + timedelta(minutes=15)
    assert second == Scheduled("a", LATER, Done("a"))
    assert [commit(shop, lambda db: shop.bus.cancel("a", db)) for _ in range(2)] == [True, False]
    assert shop.driver.run(shop.harness.scheduled()) == [first]


def test_webhook_takes_effect_once(shop):
    def receive(then):
        async def work(db):
            await shop.write(db, "paid")
            await shop.act(db, Requested(name="a", then=then))

        return shop.driver.run(shop.bus.once("stripe", "evt-1", shop.driver.function(work)))

    with pytest.raises(RuntimeError, match="closed"):
        receive("fail")
    assert [receive(None), receive(None)] == [True, False]
    assert shop.effects() == ["paid"]


def test_harness_delivers_twice_with_one_effect(shop):
    run = shop.driver.run
    run(shop.harness.deliver(Requested(name="a", then="append"), times=2, consumer="single"))
    assert run(shop.harness.appended()) == [Done("a", "append")] * 2
    run(shop.harness.deliver(Requested(name="b"), times=2))
    run(shop.harness.occur("reports.nightly", LATER))
    assert shop.effects() == ["a", "b", "b", "b receipt", LATER.isoformat()]
    with pytest.raises(RuntimeError, match="closed"):
        run(shop.harness.deliver(Requested(name="c", then="fail")))
    with pytest.raises(LookupError):
        run(shop.harness.deliver(Done("a")))


def test_commit_of_a_handlers_session_commits_nothing_early(shop):
    if not isinstance(shop.driver, SQLAlchemyDriver):
        pytest.skip("the other drivers refuse that call")

    async def work(db):
        await shop.write(db, "early")
        await done(db.commit())
        await done(shop.bus.append(Done("a"), db))
        raise KeyError

    with pytest.raises(KeyError):
        shop.driver.run(shop.bus.once("stripe", "evt-1", shop.driver.function(work)))
    assert shop.effects() == shop.rows("SELECT 1 FROM inbox_messages") == []


def test_lost_connection_is_replaced(shop):
    if shop.bus.store.is_sqlite:
        pytest.skip("SQLite has no server")
    with psycopg.connect(os.environ["DATABASE_URL"], autocommit=True) as other:
        (pid,) = shop.rows("SELECT pg_backend_pid()")
        other.execute("SELECT pg_terminate_backend(%s::int, 60000)", [pid])
    failures = 0
    # A pool may hand out its other connections first.
    for number in range(8):
        try:
            shop.driver.run(shop.harness.deliver(Requested(name=str(number)), consumer="single"))
        except Exception:  # noqa: BLE001 - each driver has its own type
            failures += 1
    assert (failures, len(shop.effects())) == (1, 7)
