//! Stored messages after a change of the consumer's configuration.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use aftercommit_core::{Failure, Message, Subscription};
use aftercommit_inbox::Consumer;
use aftercommit_inbox::dead_letters::State::{Dead, Retrying, Waiting};
use aftercommit_inbox::dead_letters::{Bulk, DeadLetterFilter, Query, StoredFailures};
use test_support::suites::AnyStore;

use crate::database::{Database, Store};
use crate::harness::{Harness, Mode, billing_orders, message, stop};
use crate::stored_failures::{hourly, orders};

on_each_database!(with_model [
    messages_wait_for_rows_of_a_former_key,
    instances_with_different_keys_keep_the_order_side_by_side,
    row_without_a_recorded_rule_is_found_behind_many_newer_ones,
    replayed_row_of_a_former_key_blocks_its_current_key,
    key_function_skips_the_rows_of_its_own_version,
    rows_run_in_order_after_a_return_to_the_broker,
    consumer_with_failures_at_the_broker_finds_later_rows,
]);

fn keyless(key: &str, number: u64) -> Message {
    let mut message = message(key, number);
    message.key = None;
    message
}

/// Orders by this many of the body's first bytes, or without a key function for 0.
async fn by_prefix<S: Store>(harness: &Harness<'_, S>, length: usize) -> Consumer<AnyStore> {
    let consumer = harness.consumer(Mode::Single).await.ordered_keyless();
    if length == 0 { consumer } else { consumer.key_from(move |it| Some(it.body.as_ref()?.slice(..length))) }
}

async fn replay<S: Store>(database: &Database<S>) {
    let failures = StoredFailures::new(&database.store).unwrap();
    failures
        .run(&Query::new(DeadLetterFilter::new()), &Bulk::replay().force_overtaken(true), |_, _, _| {})
        .await
        .unwrap();
}

fn at_broker() -> Subscription {
    billing_orders().with_retry(hourly().blocking_keys())
}

async fn messages_wait_for_rows_of_a_former_key<S: Store>(database: &Database<S>) {
    for (old, new, state) in [(0, 1, Retrying), (1, 2, Dead), (1, 0, Retrying)] {
        let harness = Harness::new(database, orders(hourly().blocking_dead_letters())).await;
        harness.recorder.fail("a-0", 1, if state == Dead { Failure::poison } else { Failure::transient });
        harness.send([keyless("a", 0)]).await;
        let running = harness.start(by_prefix(&harness, old).await).await;
        harness.expect(0, &[(state, 1)]).await;
        stop(running).await;

        let running = harness.start(by_prefix(&harness, new).await).await;
        harness.send([keyless("a", 1), message("b", 0)]).await;
        harness.expect(1, &[(state, 1), (Waiting, 1)]).await;
        // Keys are leased in the order in which they became due, so the waiting row has had its turn before this one.
        harness.enqueue([message("c", 0)]).await;
        harness.expect(2, &[(state, 1), (Waiting, 1)]).await;
        replay(database).await;
        harness.make_due().await;
        harness.expect(4, &[]).await;
        assert_eq!(harness.recorder.order_of("a"), [0, 1], "from {old} to {new}");
        stop(running).await;
    }
}

async fn instances_with_different_keys_keep_the_order_side_by_side<S: Store>(database: &Database<S>) {
    let old = Harness::new(database, orders(hourly().blocking_keys())).await;
    let new =
        Harness { recorder: old.recorder.clone(), ..Harness::new(database, old.subscription.clone()).await };
    let running = old.start(by_prefix(&old, 0).await).await.join(new.start(by_prefix(&new, 2).await).await);
    new.send([message("a", 0)]).await;
    new.expect(1, &[]).await;
    old.recorder.fail("a-1", 1, Failure::transient);
    old.send([message("a", 1)]).await;
    old.expect(1, &[(Retrying, 1)]).await;
    // The partition moves back and forth.
    for (number, instance) in (2..).zip([&new, &old, &new]) {
        instance.send([message("a", number)]).await;
        instance.expect(1, &[(Retrying, 1), (Waiting, number - 1)]).await;
    }
    old.make_due().await;
    old.expect(5, &[]).await;
    assert_eq!(old.recorder.order_of("a"), [0, 1, 2, 3, 4]);
    stop(running).await;
}

async fn row_without_a_recorded_rule_is_found_behind_many_newer_ones<S: Store>(database: &Database<S>) {
    let harness = Harness::new(database, orders(hourly().blocking_dead_letters())).await;
    harness.recorder.fail("a-0", 1, Failure::poison);
    harness.recorder.fail("b-0", 1, Failure::transient);
    harness.enqueue([message("a", 0)].into_iter().chain((0..1200).map(|n| message("b", n)))).await;
    harness.send([message("a", 1)]).await;
    let running = harness.start(by_prefix(&harness, 2).await).await;
    harness.expect(0, &[(Dead, 1), (Retrying, 1), (Waiting, 1200)]).await;
    replay(database).await;
    harness.expect(2, &[(Retrying, 1), (Waiting, 1199)]).await;
    assert_eq!(harness.recorder.order_of("a"), [0, 1]);
    stop(running).await;
}

async fn replayed_row_of_a_former_key_blocks_its_current_key<S: Store>(database: &Database<S>) {
    let harness = Harness::new(database, orders(hourly().blocking_keys())).await;
    harness.recorder.fail("a-0", 1, Failure::poison);
    harness.enqueue([keyless("a", 0)]).await;
    let running = harness.start(by_prefix(&harness, 1).await).await;
    harness.expect(0, &[(Dead, 1)]).await;
    harness.send([keyless("a", 1)]).await;
    harness.expect(1, &[(Dead, 1)]).await;
    harness.recorder.fail("a-0", 1, Failure::transient);
    replay(database).await;
    harness.send([keyless("a", 2)]).await;
    harness.expect(1, &[(Retrying, 1), (Waiting, 1)]).await;
    stop(running).await;
}

async fn key_function_skips_the_rows_of_its_own_version<S: Store>(database: &Database<S>) {
    let harness = Harness::new(database, orders(hourly().blocking_dead_letters())).await;
    for (number, (version, rows_read)) in (1..).zip([("1", 0), ("1", 0), ("2", 2)]) {
        let calls = Arc::new(AtomicUsize::new(0));
        let counter = Arc::clone(&calls);
        let consumer = harness.consumer(Mode::Single).await.key_version(version).key_from(move |message| {
            counter.fetch_add(1, Ordering::Relaxed);
            message.body.clone()
        });
        harness.recorder.fail(&format!("a-{number}"), 1, Failure::poison);
        harness.send([message("a", number)]).await;
        let running = harness.start(consumer).await;
        harness.expect(0, &[(Dead, number)]).await;
        stop(running).await;
        assert_eq!(calls.load(Ordering::Relaxed), 1 + rows_read);
    }
}

async fn rows_run_in_order_after_a_return_to_the_broker<S: Store>(database: &Database<S>) {
    for mode in [Mode::Single, Mode::Batch, Mode::Lease] {
        let harness = Harness::new(database, at_broker()).await;
        harness.recorder.fail("a-0", 99, Failure::transient);
        harness.recorder.fail("b-0", 99, Failure::poison);
        harness.enqueue([message("a", 0)]).await;
        harness.send([message("a", 1), message("b", 0), message("c", 0)]).await;
        let running = harness.run(mode).await;
        // The new dead letter is at the broker.
        harness.expect(1, &[(Retrying, 1), (Waiting, 1)]).await;
        harness.recorder.fail("a-0", 0, Failure::transient);
        harness.make_due().await;
        harness.expect(3, &[]).await;
        assert_eq!(harness.recorder.order_of("a"), [0, 1], "{mode:?}");
        stop(running).await;
    }
}

async fn consumer_with_failures_at_the_broker_finds_later_rows<S: Store>(database: &Database<S>) {
    let harness = Harness::new(database, at_broker()).await;
    let running = harness.run(Mode::Single).await;
    harness.recorder.fail("a-0", 1, Failure::transient);
    harness.enqueue([message("a", 0)]).await;
    harness.send([message("a", 1)]).await;
    harness.expect(0, &[(Retrying, 1), (Waiting, 1)]).await;
    stop(running).await;
}
