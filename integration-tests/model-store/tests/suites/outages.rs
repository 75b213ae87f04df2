//! What several instances report while the messages that fail move between them.

use std::sync::Arc;
use std::time::Duration;

use aftercommit_conformance::driver::bare;
use aftercommit_core::{Failure, RetryPolicy};
use aftercommit_inbox::dead_letters::{Bulk, Query, State, StoredFailures};
use aftercommit_inbox::driver::failures::{LeaseRequest, Scope};
use aftercommit_inbox::{Consumer, Handled, InboxStore as _, handler_fn};
use aftercommit_model_store::{Database, ModelStore};
use test_support::lease::on_lease;
use test_support::suites::{AnySession, AnyStore};
use tokio::time::sleep;

use crate::interruptions::{SECOND, broker_with, id_of, publish, subscription};

trials!(
    open_breaker_is_reported_while_another_instance_has_the_failing_message,
    success_is_shared_with_the_time_of_its_own_transaction,
    reported_outage_lasts_while_two_copies_take_turns_with_their_lease,
    outage_is_reported_before_its_lease_is_released,
);

async fn open_breaker_is_reported_while_another_instance_has_the_failing_message(
    database: &Database,
    store: &ModelStore,
) {
    let subscription =
        subscription().failures_in_database().with_retry(RetryPolicy::default().blocking_keys());
    let scope = Scope::of(&subscription);
    let broker = broker_with(&subscription, &["first", "behind"]).await;
    let handler = handler_fn(|_: &mut AnySession, _| Box::pin(async { Err(Failure::transient("503")) }));
    let consumer =
        bare(Consumer::new(AnyStore::full(database.connect(4)), handler)).key_from(|_| Some("key"));
    let running = consumer.circuit_breaker().start(broker, subscription).await.unwrap();
    sleep(SECOND * 31).await;

    let failures = store.failure_store();
    let mut request = LeaseRequest::default();
    request.owner = "other".to_owned();
    request.duration = SECOND * 10;
    request.limits.keys = 1;
    request.limits.rows = 1;
    request.limits.rows_per_key = 1;
    request.limits.bytes = usize::MAX;
    while request.keep.is_empty() {
        // It asks at the due time, before the consumer's poll.
        sleep(failures.pending(&scope).await.unwrap().next_due.unwrap()).await;
        request.keep.extend(failures.lease(&scope, &request).await.unwrap().keys.iter().map(|key| key.id));
    }
    request.renew = true;
    for second in 0..60 {
        assert!(!running.health().is_ready(), "after {second} s");
        assert_eq!(failures.lease(&scope, &request).await.unwrap().lost, []);
        sleep(SECOND).await;
    }

    request.release = std::mem::take(&mut request.keep);
    request.limits.keys = 0;
    failures.lease(&scope, &request).await.unwrap();
    for state in [State::Waiting, State::Retrying] {
        let rows = Query::default().state(state);
        StoredFailures::new(store).unwrap().run(&rows, &Bulk::discard(), |_, _, _| {}).await.unwrap();
    }
    sleep(SECOND * 25).await;
    assert!(running.health().is_ready(), "nothing is failing any more");
}

async fn success_is_shared_with_the_time_of_its_own_transaction(database: &Database, store: &ModelStore) {
    let subscription = subscription();
    let broker = broker_with(&subscription, &["slow", "fast"]).await;
    let handler = handler_fn(|_: &mut AnySession, message| {
        Box::pin(async move {
            sleep(SECOND * if id_of(message) == "slow" { 50 } else { 0 }).await;
            Ok(Handled::Applied)
        })
    });
    let consumer = bare(Consumer::new(AnyStore::full(database.connect(4)), handler)).lanes(1).max_batch(10);
    let _running = consumer.circuit_breaker().start(broker, subscription.clone()).await.unwrap();
    sleep(SECOND * 55).await;
    let control = store.consumer_control();
    let age = control.last_success(&subscription.consumer, &subscription.source).await.unwrap().unwrap();
    assert!(age < SECOND * 10, "{age:?}");
}

async fn reported_outage_lasts_while_two_copies_take_turns_with_their_lease(
    database: &Database,
    _: &ModelStore,
) {
    let broker = broker_with(&subscription(), &[]).await;
    let mut instances = Vec::new();
    // The prefetch gives each instance one copy.
    for _ in 0..2 {
        let handler = on_lease(|_| async {
            sleep(SECOND).await;
            Err(Failure::infrastructure("the dependency is unavailable"))
        });
        let consumer = bare(Consumer::leased(AnyStore::full(database.connect(4)), handler)).lanes(1);
        instances.push(
            consumer.start(Arc::clone(&broker), subscription().with_prefetch(1).unwrap()).await.unwrap(),
        );
        publish(&*broker, &["a"]).await;
        sleep(SECOND * 20).await;
    }
    for tenth in 0..3000 {
        assert!(instances.iter().all(|it| !it.health().is_ready()), "after {tenth} tenths of a second");
        sleep(SECOND / 10).await;
    }
}

async fn outage_is_reported_before_its_lease_is_released(database: &Database, _: &ModelStore) {
    let broker = broker_with(&subscription(), &["a"]).await;
    let handler = on_lease(|_| async {
        sleep(SECOND * 2).await;
        Err(Failure::infrastructure("the dependency is unavailable"))
    });
    let running = bare(Consumer::leased(AnyStore::full(database.connect(4)), handler))
        .start(broker, subscription())
        .await
        .unwrap();
    sleep(SECOND).await;
    database.set_available(false);
    sleep(SECOND * 2).await;
    assert!(running.health().not_ready().iter().any(|issue| issue.part == "handler"));
}
