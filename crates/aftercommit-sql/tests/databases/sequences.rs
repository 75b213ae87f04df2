//! `sequenced` consumers, with failures at the broker and in the database.

use std::sync::Arc;
use std::time::Duration;

use aftercommit_conformance::driver::bare;
use aftercommit_core::driver::envelope::header;
use aftercommit_core::{Broker as _, Failure, Message, RetryPolicy, Subscription};
use aftercommit_inbox::{Consumer, Outcome, Running, Sequenced, sequenced};
use rand::SeedableRng as _;
use rand::rngs::StdRng;
use rand::seq::SliceRandom as _;
use test_support::suites::AnyStore;

use crate::database::{Database, HOUR, Store, billing};
use crate::harness::{Harness, Recorder, billing_orders, eventually, message, stop};

on_each_database!(
    with_model [
        early_events_on_two_instances_spend_no_attempt,
        early_events_beyond_the_prefetch_do_not_block_their_predecessor,
        early_events_wait_for_a_failing_predecessor,
        gap_that_does_not_close_spends_attempts,
        aggregate_id_shared_by_two_sources_is_dead_lettered_or_isolated,
    ],
);

fn event(aggregate: &str, number: u64) -> Message {
    let mut event = message(aggregate, number);
    event.aggregate_id = Some(aggregate.to_owned());
    event.headers.set(header::SEQUENCE, number.to_string());
    event
}

fn both_storages(retry: RetryPolicy) -> [Subscription; 2] {
    let orders = billing_orders().with_prefetch(20).unwrap().with_retry(retry);
    [orders.clone(), orders.failures_in_database()]
}

type Options = fn(Sequenced<AnyStore, Recorder>) -> Sequenced<AnyStore, Recorder>;

async fn consumer<S: Store>(harness: &Harness<'_, S>, options: Options) -> Consumer<AnyStore> {
    let store = harness.any_store().await;
    bare(Consumer::new(store.clone(), options(sequenced(store, &billing(), harness.recorder.clone()))))
}

async fn expect_outcomes(running: &Running, applied: u64, duplicates: u64, dead_letters: u64) {
    let counts = async || {
        [Outcome::Applied, Outcome::Duplicate, Outcome::DeadLettered]
            .map(|outcome| running.counts().get(outcome))
    };
    eventually(counts, [applied, duplicates, dead_letters]).await;
}

async fn early_events_on_two_instances_spend_no_attempt<S: Store>(database: &Database<S>) {
    // Without retries, one spent attempt is a dead letter.
    for subscription in both_storages(RetryPolicy::new([]).unwrap()) {
        let harness = Harness::new(database, subscription).await;
        let start =
            async || harness.start(consumer(&harness, |handler| handler.gap_timeout(HOUR)).await).await;
        let running = start().await.join(start().await);
        let mut events =
            Vec::from_iter((1..=10).flat_map(|n| ["a", "b", "c"].map(|aggregate| event(aggregate, n))));
        events.iter_mut().step_by(3).for_each(|event| event.key = None);
        events.shuffle(&mut StdRng::seed_from_u64(1));
        harness.send(events).await;
        expect_outcomes(&running, 30, 0, 0).await;
        for aggregate in ["a", "b", "c"] {
            assert_eq!(harness.recorder.order_of(aggregate), Vec::from_iter(1..=10));
        }
        stop(running).await;
    }
}

async fn early_events_beyond_the_prefetch_do_not_block_their_predecessor<S: Store>(database: &Database<S>) {
    for subscription in both_storages(RetryPolicy::new([]).unwrap().blocking_keys()) {
        let harness = Harness::new(database, subscription).await;
        harness.send((1..=25).rev().map(|n| event("a", n))).await;
        let running =
            harness.start(consumer(&harness, |handler| handler.gap_timeout(HOUR)).await.max_batch(5)).await;
        expect_outcomes(&running, 25, 0, 0).await;
        assert_eq!(harness.recorder.order_of("a"), Vec::from_iter(1..=25));
        stop(running).await;
    }
}

async fn early_events_wait_for_a_failing_predecessor<S: Store>(database: &Database<S>) {
    for subscription in both_storages(RetryPolicy::new([Duration::from_millis(20); 2]).unwrap()) {
        let harness = Harness::new(database, subscription).await;
        ["a-1", "a-2", "a-3"].iter().for_each(|body| harness.recorder.fail(body, 2, Failure::transient));
        harness.send((1..=5).map(|n| event("a", n))).await;
        let running = harness.start(consumer(&harness, |handler| handler).await).await;
        expect_outcomes(&running, 5, 0, 0).await;
        assert_eq!(database.sandbox.attempts().await.unwrap().iter().map(|row| row.failures).sum::<u32>(), 6);
        stop(running).await;
    }
}

async fn gap_that_does_not_close_spends_attempts<S: Store>(database: &Database<S>) {
    for subscription in
        both_storages(RetryPolicy::new([Duration::from_millis(10); 2]).unwrap().blocking_keys())
    {
        let harness = Harness::new(database, subscription).await;
        harness.send([1, 3, 4].map(|n| event("a", n))).await;
        let (sender, dead_letters) = std::sync::mpsc::channel();
        let consumer = consumer(&harness, |handler| handler.gap_timeout(Duration::from_millis(50))).await;
        let running = harness
            .start(
                consumer
                    .on_dead_letter(move |dead| sender.send((dead.attempts, dead.error.clone())).unwrap()),
            )
            .await;
        expect_outcomes(&running, 1, 0, 2).await;
        stop(running).await;
        let mut found = Vec::from_iter(dead_letters.try_iter());
        found.sort();
        assert_eq!(found, [3, 4].map(|n| (3, format!("event {n} of \"a\" is ahead: event 2 is missing"))));
    }
}

async fn aggregate_id_shared_by_two_sources_is_dead_lettered_or_isolated<S: Store>(database: &Database<S>) {
    expect_with_two_sources(database, Sequenced::skip_behind, [1, 1, 1]).await;
    expect_with_two_sources(database, Sequenced::per_source, [2, 0, 1]).await;
}

/// Sends an aggregate's first event under two ids from one source, and once from another.
async fn expect_with_two_sources<S: Store>(
    database: &Database<S>,
    options: Options,
    [applied, duplicates, dead_letters]: [u64; 3],
) {
    let [orders, customers] = ["orders", "customers"]
        .map(|source| Subscription::new("billing", source).unwrap().failures_at_broker());
    let harness = Harness::new(database, orders.clone()).await;
    harness.broker.declare(&customers).await.unwrap();
    let both = [orders, customers];
    let running =
        consumer(&harness, options).await.start_all(Arc::new(harness.broker.connect()), both).await.unwrap();
    harness.send([event("7", 1)]).await;
    expect_outcomes(&running, 1, 0, 0).await;
    harness.send([event("7", 1).with_id("repeated")]).await;
    harness.send_to("customers", [event("7", 1).with_id("customer")]).await;
    expect_outcomes(&running, applied, duplicates, dead_letters).await;
    stop(running).await;
}
