//! Consumers with failures in the database.

use std::sync::Arc;
use std::time::Duration;

use aftercommit_conformance::driver::bare;
use aftercommit_conformance::driver::store::Act;
use aftercommit_core::{
    Failure, FailureClass, Fault, IdPolicy, Message, MessageId, MissingId, RetryPolicy, Subscription,
};
use aftercommit_inbox::dead_letters::State::{Dead, Retrying, Waiting};
use aftercommit_inbox::dead_letters::{DeadLetterFilter, Query, StoredFailures};
use aftercommit_inbox::driver::failures::{Attempt, LeaseRequest, Record, Scope, Transition};
use aftercommit_inbox::driver::{Failures, Session as _};
use aftercommit_inbox::{Consumer, Handled, InboxStore as _, Outcome, handler_fn};
use aftercommit_model_store::Edit;
use rand::rngs::StdRng;
use rand::{RngExt as _, SeedableRng as _};
use test_support::lease::on_lease;

use crate::database::{Database, HOUR, SqlStore, Store, billing};
use crate::harness::{Harness, Mode, billing_orders, eventually, message, stop};

on_each_database!(
    with_model [
        blocked_key_waits_across_a_restart_while_other_keys_run,
        instances_keep_key_order_under_random_failures,
        later_messages_overtake_a_retry_unless_keys_block,
        dead_letter_blocks_its_key_if_the_policy_specifies_it,
        equal_messages_without_an_id_keep_their_own_rows,
        corrupt_row_becomes_a_dead_letter,
        failure_without_an_attempt_records_its_error,
        key_blocked_by_another_instance_is_not_cached_as_unblocked,
        failing_copies_share_one_row_for_each_consumer,
        one_lane_handles_rows_in_their_order_across_keys,
        keys_with_a_backlog_take_turns,
        busy_instance_leaves_due_keys_to_the_others,
        leased_key_is_taken_over_only_after_its_lease_expires,
        row_is_removed_only_by_the_commit_of_its_transaction,
    ],
    missing_table_or_contradictory_policy_prevents_startup,
    key_that_becomes_due_before_a_backlog_is_leased,
    lease_is_filled_when_keys_have_fewer_rows_than_those_before,
);

pub(crate) fn orders(retry: RetryPolicy) -> Subscription {
    billing_orders().with_prefetch(20).unwrap().failures_in_database().with_retry(retry)
}

pub(crate) fn hourly() -> RetryPolicy {
    RetryPolicy::new([HOUR; 2]).unwrap()
}

pub(crate) fn request(owner: &str) -> LeaseRequest {
    let mut request = LeaseRequest::default();
    (request.owner, request.duration) = (owner.to_owned(), HOUR);
    (request.limits.rows, request.limits.rows_per_key, request.limits.bytes) = (10, 10, usize::MAX);
    request.limits.keys = 10;
    request
}

async fn blocked_key_waits_across_a_restart_while_other_keys_run<S: Store>(database: &Database<S>) {
    for mode in [Mode::Single, Mode::Batch, Mode::Lease] {
        let harness = Harness::new(database, orders(hourly().blocking_keys())).await;
        harness.recorder.fail("a-1", 9, Failure::transient);
        harness.send((0..40).map(|n| message("a", n)).chain([message("b", 0)])).await;
        let first = harness.run(mode).await;
        harness.expect(2, &[(Retrying, 1), (Waiting, 38)]).await;
        stop(first).await;

        let second = harness.run(mode).await;
        // Redeliveries of handled and stored messages add no row.
        harness.send((0..45).map(|n| message("a", n)).chain([message("b", 1)])).await;
        harness.expect(3, &[(Retrying, 1), (Waiting, 43)]).await;
        harness.recorder.fail("a-1", 0, Failure::transient);
        harness.make_due().await;
        harness.expect(47, &[]).await;
        harness.send([message("a", 45)]).await;
        harness.expect(48, &[]).await;
        assert_eq!(harness.recorder.order_of("a"), Vec::from_iter(0..46), "{mode:?}");
        stop(second).await;
        let pending = database.store.failure_store().pending(&Scope::of(&harness.subscription)).await;
        assert_eq!(pending.unwrap().next_due, None, "no key row is left");
    }
}

async fn instances_keep_key_order_under_random_failures<S: Store>(database: &Database<S>) {
    const KEYS: [&str; 5] = ["a", "b", "c", "d", "e"];
    for (seed, mode) in (1..).zip([Mode::Single, Mode::Batch, Mode::Lease]) {
        let retry = RetryPolicy::new([Duration::from_millis(1); 9]).unwrap().blocking_keys();
        let (harness, mut random) =
            (Harness::new(database, orders(retry)).await, StdRng::seed_from_u64(seed));
        let standby = harness.start_standby(harness.consumer(mode).await).await;
        for _ in 0..15 {
            let body = format!("{}-{}", KEYS[random.random_range(0..5)], random.random_range(0..20));
            harness.recorder.fail(&body, random.random_range(1..4), Failure::transient);
        }
        harness.send((0..20).flat_map(|n| KEYS.map(|key| message(key, n)))).await;
        let first = harness.run(mode).await;
        eventually(async || first.counts().get(Outcome::Retried) > 0, true).await;
        stop(first).await;
        let second = harness.run(mode).await;
        harness.expect(100, &[]).await;
        for key in KEYS {
            assert_eq!(harness.recorder.order_of(key), Vec::from_iter(0..20), "{mode:?}, key {key}");
        }
        assert!(matches!(mode, Mode::Batch) || harness.recorder.succeeded().len() == 100, "{mode:?}");
        stop(second.join(standby)).await;
    }
}

async fn later_messages_overtake_a_retry_unless_keys_block<S: Store>(database: &Database<S>) {
    let harness = Harness::new(database, orders(hourly())).await;
    harness.recorder.fail("a-0", 1, Failure::transient);
    harness.send([message("a", 0), message("a", 1)]).await;
    let running = harness.run(Mode::Single).await;
    harness.expect(1, &[(Retrying, 1)]).await;
    // A second copy succeeds, so the row is only a duplicate.
    harness.send([message("a", 0)]).await;
    harness.expect(2, &[(Retrying, 1)]).await;
    harness.make_due().await;
    harness.expect(2, &[]).await;
    assert_eq!(harness.recorder.succeeded(), ["a-1", "a-0"]);
    stop(running).await;
}

async fn dead_letter_blocks_its_key_if_the_policy_specifies_it<S: Store>(database: &Database<S>) {
    let without_id = Message::new("a-1").with_key("a");
    for (blocks, dead_letter) in [(false, message("a", 1)), (true, message("a", 1)), (true, without_id)] {
        let retry = RetryPolicy::new([Duration::from_millis(1)]).unwrap().blocking_keys();
        let harness =
            Harness::new(database, orders(if blocks { retry.blocking_dead_letters() } else { retry })).await;
        harness.recorder.fail("a-1", 99, Failure::transient);
        harness.send([message("a", 0), dead_letter, message("a", 2)]).await;
        let running = harness.run(Mode::Batch).await;
        if blocks {
            harness.expect(1, &[(Dead, 1), (Waiting, 1)]).await;
            let store = database.store.failure_store();
            let scope = Scope::of(&harness.subscription);
            eventually(
                async || store.pending(&scope).await.unwrap().next_due > Some(Duration::from_secs(60)),
                true,
            )
            .await;
            assert_eq!(harness.recorder.order_of("a"), [0]);
            database.store.edit(Edit::DeleteDeadLetters).await;
            harness.make_due().await;
        }
        harness.expect(2, if blocks { &[] } else { &[(Dead, 1)] }).await;
        assert_eq!(running.counts().get(Outcome::DeadLettered), 1);
        stop(running).await;
    }
}

async fn equal_messages_without_an_id_keep_their_own_rows<S: Store>(database: &Database<S>) {
    let harness =
        Harness::new(database, orders(RetryPolicy::new([Duration::from_millis(1); 2]).unwrap())).await;
    harness.recorder.fail("equal", 6, Failure::transient);
    harness.send([Message::new("equal"), Message::new("equal")]).await;
    let ids = IdPolicy { missing: MissingId::GENERATE, ..IdPolicy::default() };
    let running = harness.start(harness.consumer(Mode::Single).await.ids(ids)).await;
    harness.expect(0, &[(Dead, 2)]).await;
    assert_eq!(running.counts().get(Outcome::Retried), 4);
    stop(running).await;
}

async fn key_blocked_by_another_instance_is_not_cached_as_unblocked<S: Store>(database: &Database<S>) {
    let first = Harness::new(database, orders(hourly().blocking_keys())).await;
    let second = Harness::new(database, orders(hourly().blocking_keys())).await;
    let running = first.run(Mode::Single).await.join(second.run(Mode::Single).await);
    first.send([message("a", 0)]).await;
    first.expect(1, &[]).await;
    // The key's partition moves to the second instance and back.
    second.recorder.fail("a-1", 1, Failure::transient);
    second.send([message("a", 1)]).await;
    second.expect(1, &[(Retrying, 1)]).await;
    first.send([message("a", 2)]).await;
    first.expect(1, &[(Retrying, 1), (Waiting, 1)]).await;
    stop(running).await;
}

async fn failing_copies_share_one_row_for_each_consumer<S: Store>(database: &Database<S>) {
    const ODD: &str = "\0'; {failures} $1 \\ é";
    let odd =
        Message::new(ODD).with_id(&ODD[1..]).with_type(ODD.repeat(999)).with_key(b"\0\xff".repeat(9999));
    let other = Harness::new(database, Subscription::new("shipping", "parcels").unwrap().unordered()).await;
    let harness = Harness::new(database, orders(hourly())).await;
    let running = harness.run(Mode::Single).await.join(other.run(Mode::Single).await);
    other.recorder.fail(ODD, 1, Failure::poison);
    other.send([odd.clone()]).await;
    other.expect(0, &[]).await;
    for state in [Retrying, Retrying, Dead, Dead] {
        harness.recorder.fail(
            ODD,
            1,
            if state == Dead { |_| Failure::poison(ODD.repeat(999)) } else { Failure::transient },
        );
        harness.send([odd.clone()]).await;
        harness.expect(0, &[(state, 1)]).await;
    }
    let totals = database.store.failure_store().totals(&other.subscription.consumer).await.unwrap();
    assert_eq!(totals.rows, [(Dead, 1)]);
    stop(running).await;
}

async fn failure_without_an_attempt_records_its_error<S: Store>(database: &Database<S>) {
    let (scope, earlier) = (Scope::of(&orders(hourly())), time::OffsetDateTime::UNIX_EPOCH + HOUR);
    let record = Record::new(&scope, Arc::new(message("a", 0)), MessageId::new("a-0").ok());
    let attempt = Attempt::new(FailureClass::Invariant, "missing", Failures::new(1, earlier, earlier));
    let counted = Transition::failed(attempt, Some(HOUR));
    let mut uncounted = counted.clone();
    (uncounted.attempt, uncounted.error) = (None, Some("timed out".to_owned()));
    let mut query = Query::new(DeadLetterFilter::new());
    query.state = Retrying;
    let store = async |transition| {
        let mut session = database.store.open().await.unwrap();
        session.failures().store(&scope, &record, None, transition).await.unwrap();
        drop(session);
        StoredFailures::new(&database.store)
            .unwrap()
            .list(&query, None)
            .await
            .unwrap()
            .letters
            .remove(0)
            .letter
    };
    assert!(store(&uncounted).await.first_failed_at > Some(earlier));
    store(&counted).await;
    let row = store(&uncounted).await;
    assert_eq!((row.class, row.error.as_deref()), (Some(FailureClass::Transient), Some("timed out")));
    assert_eq!((row.attempts, row.first_failed_at), (Some(1), Some(earlier)));
    assert!(row.last_failed_at > Some(earlier));
}

async fn corrupt_row_becomes_a_dead_letter<S: Store>(database: &Database<S>) {
    let harness = Harness::new(database, orders(hourly().blocking_keys())).await;
    harness.enqueue([message("a", 0), message("a", 1)]).await;
    database.store.edit(Edit::CorruptEnvelope("a-0")).await;
    let running = harness.run(Mode::Lease).await;
    harness.expect(1, &[(Dead, 1)]).await;
    assert_eq!(harness.recorder.succeeded(), ["a-1"]);
    stop(running).await;
}

async fn one_lane_handles_rows_in_their_order_across_keys<S: Store>(database: &Database<S>) {
    let (harness, mut random) = (Harness::new(database, orders(hourly())).await, StdRng::seed_from_u64(1));
    harness.enqueue((0..70).map(|n| message("a", n).with_key(vec![random.random_range(0..3)]))).await;
    let running = harness.start(harness.consumer(Mode::Single).await.lanes(1)).await;
    harness.expect(70, &[]).await;
    assert_eq!(harness.recorder.order_of("a"), Vec::from_iter(0..70));
    stop(running).await;
}

async fn keys_with_a_backlog_take_turns<S: Store>(database: &Database<S>) {
    let harness = Harness::new(database, orders(hourly().blocking_keys()).with_prefetch(4).unwrap()).await;
    for key in ["a", "b", "c", "d", "e", "f"] {
        harness.enqueue((0..12).map(|n| message(key, n))).await;
    }
    let running = harness.start(harness.consumer(Mode::Lease).await.lanes(2)).await;
    harness.expect(72, &[]).await;
    stop(running).await;
    let order = harness.recorder.succeeded();
    let before_any_key_ends = order.iter().take_while(|body| !body.ends_with("-11"));
    assert_eq!(before_any_key_ends.filter(|body| body.ends_with("-0")).count(), 6, "{order:?}");
}

async fn busy_instance_leaves_due_keys_to_the_others<S: Store>(database: &Database<S>) {
    let harness = Harness::new(database, orders(hourly().blocking_keys())).await;
    harness.enqueue(["a", "b", "c", "d"].map(|key| message(key, 0))).await;
    let all_lanes = Arc::new(tokio::sync::Barrier::new(4));
    let start = async || {
        let all_lanes = Arc::clone(&all_lanes);
        let handler = on_lease(move |_| {
            let all_lanes = Arc::clone(&all_lanes);
            async move {
                all_lanes.wait().await;
                Ok(Handled::Applied)
            }
        });
        harness.start(bare(Consumer::leased(harness.any_store().await, handler)).lanes(2)).await
    };
    let running = start().await.join(start().await);
    harness.expect(4, &[]).await;
    stop(running).await;
}

async fn leased_key_is_taken_over_only_after_its_lease_expires<S: Store>(database: &Database<S>) {
    let harness = Harness::new(database, orders(hourly())).await;
    let scope = harness.enqueue([message("a", 0), message("a", 1)]).await;
    let store = database.store.failure_store();
    let key = scope.key_id(b"a");
    let lease = async |request: &LeaseRequest| store.lease(&scope, request).await.unwrap();
    let (mut first, second) = (request("first"), request("second"));
    first.limits.bytes = 1;
    let leased = lease(&first).await;
    assert_eq!((leased.rows.len(), leased.keys[0].is_takeover), (1, false));
    assert!(lease(&second).await.keys.is_empty());

    (first.keep, first.renew) = (vec![key], true);
    harness.make_due().await;
    assert_eq!(lease(&first).await.lost, []);
    assert!(lease(&second).await.keys.is_empty(), "the lease was renewed");

    harness.make_due().await;
    let leased = lease(&second).await;
    assert_eq!((leased.rows.len(), leased.keys[0].is_takeover), (2, true));
    assert_eq!(lease(&first).await.lost, [key]);
    (first.keep, first.release) = (Vec::new(), vec![key]);
    assert!(lease(&first).await.keys.is_empty(), "a former owner releases nothing");
}

async fn row_is_removed_only_by_the_commit_of_its_transaction<S: Store>(database: &Database<S>) {
    let harness = Harness::new(database, orders(hourly())).await;
    let scope = harness.enqueue([message("a", 0)]).await;
    let row = [database.store.failure_store().lease(&scope, &request("owner")).await.unwrap().rows[0].id];
    let id = MessageId::new("a-0").unwrap();
    let begin = async || {
        let mut session = database.store.open().await.unwrap();
        session.begin_and_claim(&billing(), &[&id]).await.unwrap();
        session
    };
    // PostgreSQL prepares the removal for the second use, and caches its plan after five more.
    for earlier_removals in [0, 1, 8] {
        let mut ended = begin().await;
        for _ in 0..earlier_removals {
            assert_eq!(ended.failures().remove(&row).await.unwrap(), row);
            ended.rollback().await.unwrap();
            ended.begin_and_claim(&billing(), &[&id]).await.unwrap();
        }
        assert_eq!(
            database.sandbox.act(ended.connection(), Act::Rollback).await.is_err(),
            S::REFUSES_ROLLBACK
        );
        let removed = ended.failures().remove(&row).await.map_err(|error| error.fault());
        assert_eq!(removed, if S::REFUSES_ROLLBACK { Ok(row.to_vec()) } else { Err(Fault::Aborted) });
        ended.discard();
    }

    let mut crashed = begin().await;
    assert_eq!(crashed.failures().remove(&row).await.unwrap(), row);
    crashed.discard();

    let mut session = begin().await;
    assert_eq!(session.failures().remove(&row).await.unwrap(), row);
    session.prove_and_commit(&billing(), &[&id]).await.unwrap();
    harness.expect(1, &[]).await;
}

async fn missing_table_or_contradictory_policy_prevents_startup<S: SqlStore>(database: &Database<S>) {
    let at_broker = billing_orders();
    let harness = Harness::new(database, at_broker.clone()).await;
    let refusal = async |subscription| {
        let consumer = harness.consumer(Mode::Single).await;
        let started = consumer.start(Arc::new(harness.broker.connect()), subscription).await;
        aftercommit_core::driver::chain(&started.unwrap_err())
    };
    let error = refusal(at_broker.clone().with_retry(hourly().blocking_dead_letters())).await;
    assert!(error.contains("failures_at_broker"), "{error}");
    database.store.execute("DROP TABLE {s}.inbox_failure_keys").await;
    let error = refusal(at_broker).await;
    assert!(error.contains("inbox_failure_keys"), "{error}");
}

#[tokio::test]
async fn row_that_is_dead_lettered_during_its_handler_is_not_committed() {
    let database = Database::postgres().await;
    let harness = Harness::new(&database, orders(hourly().blocking_keys())).await;
    harness.enqueue([message("a", 0), message("a", 1)]).await;
    let (other, recorder) = (database.store.clone(), harness.recorder.clone());
    let handler = handler_fn(move |db: &mut sqlx::PgConnection, message: &Message| {
        let (other, recorder) = (other.clone(), recorder.clone());
        Box::pin(async move {
            other.execute("UPDATE {s}.inbox_failures SET state = 'dead' WHERE message_id = 'a-0'").await;
            // This role may not delete the row.
            sqlx::query("SET LOCAL ROLE pg_monitor").execute(db).await?;
            recorder.call(message)
        })
    });
    let running = harness.start(bare(Consumer::new(database.other_store().await, handler))).await;
    harness.expect(1, &[(Dead, 1)]).await;
    assert_eq!(database.sandbox.claims().await.unwrap()[0].1, "a-1");
    stop(running).await;
    database.remove().await;
}

#[tokio::test]
async fn removal_avoids_a_table_scan_and_restores_the_handlers_settings() {
    const STATE: &str = "SELECT current_setting('role'), current_setting('enable_seqscan'), \
        (SELECT sum(seq_scan)::bigint FROM pg_stat_xact_user_tables WHERE relname = 'inbox_failures')";
    let database = Database::postgres().await;
    let harness = Harness::new(&database, orders(hourly())).await;
    let scope = harness.enqueue((0..10).map(|n| message("a", n))).await;
    database.store.execute("ANALYZE {s}.inbox_failures").await;
    let leased = database.store.failure_store().lease(&scope, &request("owner")).await.unwrap();
    let mut session = database.store.open().await.unwrap();
    for row in leased.rows {
        let id = row.message_id.unwrap();
        session.begin_and_claim(&billing(), &[&id]).await.unwrap();
        sqlx::query("SET LOCAL ROLE pg_monitor").execute(session.connection()).await.unwrap();
        let before: (String, String, i64) =
            sqlx::query_as(STATE).fetch_one(session.connection()).await.unwrap();
        assert_eq!(session.failures().remove(&[row.id]).await.unwrap(), [row.id]);
        assert_eq!(before, sqlx::query_as(STATE).fetch_one(session.connection()).await.unwrap());
        session.prove_and_commit(&billing(), &[&id]).await.unwrap();
    }
    drop(session);
    harness.expect(10, &[]).await;
    database.remove().await;
}

/// As after a late commit, the key's due time lies before those of keys that were already leased.
async fn key_that_becomes_due_before_a_backlog_is_leased<S: SqlStore>(database: &Database<S>) {
    for is_serial in [false, true] {
        let harness = Harness::new(database, orders(hourly())).await;
        let scope = harness.enqueue((0..99).map(|n| message(&format!("k{n}"), 0))).await;
        let table = database.store.failure_store();
        let mut request = request("first");
        request.limits.is_serial = is_serial;
        let late = table.lease(&scope, &request).await.unwrap().keys[0].id;
        let due = format!(
            "UPDATE {{s}}.inbox_failure_keys SET due_at = {} WHERE key_id = '{late}'",
            S::time("2020-01-01")
        );
        database.store.execute(&due).await;
        let mut leased = Vec::new();
        while table.pending(&scope).await.unwrap().next_due == Some(Duration::ZERO) {
            leased.extend(table.lease(&scope, &request).await.unwrap().keys.iter().map(|key| key.id));
        }
        assert_eq!(leased.len(), 90);
        assert!(if is_serial { leased[0] == late } else { leased.contains(&late) });
    }
}

async fn lease_is_filled_when_keys_have_fewer_rows_than_those_before<S: SqlStore>(database: &Database<S>) {
    let harness = Harness::new(database, orders(hourly().blocking_keys())).await;
    let table = database.store.failure_store();
    for (keys, rows) in [(1, 10), (10, 1)] {
        let of_key = |key| (0..rows).map(move |n| message(&format!("k{keys}.{key}"), n));
        let scope = harness.enqueue((0..keys).flat_map(of_key)).await;
        let leased = table.lease(&scope, &request("first")).await.unwrap();
        assert_eq!((leased.keys.len(), leased.rows.len()), (keys, 10));
    }
}
