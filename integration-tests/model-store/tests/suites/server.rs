//! What the simulation relies on beyond the stores' contracts: timeouts, frozen clients, outages and the observer.

use std::pin::pin;
use std::sync::{Arc, mpsc};
use std::time::Duration;

use aftercommit_core::driver::environment::now_utc;
use aftercommit_core::{ConsumerName, FailureClass, Fault, Message, MessageId, StoreError, Subscription};
use aftercommit_inbox::dead_letters::{Bulk, Query, State, StoredFailures};
use aftercommit_inbox::driver::failures::{Attempt, LeaseRequest, Record, Scope, Transition};
use aftercommit_inbox::driver::lease::{Acquisition, LeaseKey};
use aftercommit_inbox::driver::retention::Prune;
use aftercommit_inbox::driver::{LeaseStore as _, RetentionStore as _, Session as _};
use aftercommit_inbox::{InboxStore as _, SequenceStore as _};
use aftercommit_model_store::{Change, Database, Loss, ModelSession, ModelStore, Reply};
use tokio::time::{Instant, sleep, timeout};

trials!(
    idle_timeout_releases_the_claim_of_a_frozen_client,
    statement_of_a_frozen_client_times_out_and_releases_its_locks,
    statement_of_a_frozen_client_commits_when_its_lock_is_free,
    deadlock_aborts_one_transaction_after_a_second,
    claim_ahead_that_times_out_keeps_the_commit,
    locked_key_is_skipped_until_its_client_is_killed,
    outage_ends_transactions_and_refuses_connections,
    slow_commit_times_out_with_an_unknown_outcome,
    lost_commit_of_a_counter_is_reported_as_unavailable,
    observer_receives_committed_changes_in_order,
    observer_receives_lost_writes_with_their_cause,
    observer_receives_a_failed_write_once,
);

const SECOND: Duration = Duration::from_secs(1);
const HOUR: Duration = Duration::from_hours(1);

fn billing() -> ConsumerName {
    ConsumerName::new("billing").unwrap()
}

fn id(text: &str) -> MessageId {
    MessageId::new(text).unwrap()
}

fn stored_message() -> (Scope, Record) {
    let scope = Scope::of(&Subscription::new("billing", "orders").unwrap().unordered());
    let record = Record::new(&scope, Arc::new(Message::new("")), Some(id("1")));
    (scope, record)
}

fn lease_request() -> LeaseRequest {
    let mut request = LeaseRequest::default();
    (request.duration, request.limits.keys, request.limits.rows, request.limits.bytes) = (HOUR, 1, 1, 1);
    request
}

async fn claim(store: &ModelStore, ids: &[&str]) -> Result<ModelSession, StoreError> {
    let (mut session, ids) = (store.open().await?, Vec::from_iter(ids.iter().copied().map(id)));
    assert_eq!(session.begin_and_claim(&billing(), &Vec::from_iter(&ids)).await?, vec![true; ids.len()]);
    Ok(session)
}

/// Unlike [`claim`], it waits for the whole lock timeout.
async fn wait_for_claim(store: &ModelStore, message: &str) -> Result<(), StoreError> {
    let mut session = store.open().await?;
    session.begin().await?;
    assert_eq!(session.claim(&billing(), &[&id(message)]).await?, [true]);
    Ok(())
}

async fn advance(store: &ModelStore, session: &mut ModelSession, aggregate: &str) -> Result<(), StoreError> {
    store.advance_from(session.connection(), &billing(), "orders", aggregate, 1, false).await.map(drop)
}

async fn is_recorded(store: &ModelStore, message: &str) -> bool {
    store.open().await.unwrap().has_records(&billing(), &[&id(message)]).await.unwrap()[0]
}

/// Returns a call's fault, if any, and its duration.
async fn measure<T>(call: impl Future<Output = Result<T, StoreError>>) -> (Option<Fault>, Duration) {
    let start = Instant::now();
    (call.await.err().map(|error| error.fault()), start.elapsed())
}

/// Polls a call for this long, in which it must not return.
async fn freeze_after(time: Duration, call: &mut (impl Future + Unpin)) {
    assert!(timeout(time, call).await.is_err(), "the call has returned");
}

async fn idle_timeout_releases_the_claim_of_a_frozen_client(_: &Database, store: &ModelStore) {
    let mut frozen = claim(store, &["1"]).await.unwrap();
    assert_eq!(measure(wait_for_claim(store, "1")).await, (Some(Fault::Conflict), 10 * SECOND));
    sleep(45 * SECOND).await;
    assert_eq!(measure(wait_for_claim(store, "1")).await, (None, 5 * SECOND));
    assert_eq!(frozen.prove_and_commit(&billing(), &[&id("1")]).await.unwrap_err().fault(), Fault::Aborted);
    assert_eq!(frozen.rollback().await.unwrap_err().fault(), Fault::Unavailable);
}

async fn statement_of_a_frozen_client_times_out_and_releases_its_locks(_: &Database, store: &ModelStore) {
    let (mut holder, mut batch) =
        (claim(store, &["1"]).await.unwrap(), claim(store, &["2", "3"]).await.unwrap());
    advance(store, &mut holder, "a").await.unwrap();
    let (mut waiting, mut frozen) = (pin!(wait_for_claim(store, "2")), pin!(advance(store, &mut batch, "a")));
    freeze_after(2 * SECOND, &mut waiting).await;
    freeze_after(Duration::ZERO, &mut frozen).await;
    assert_eq!(measure(waiting).await, (None, Duration::from_millis(50)));
    assert_eq!(store.classify(&frozen.await.unwrap_err()), None, "a lock timeout is a handler's failure");
}

async fn statement_of_a_frozen_client_commits_when_its_lock_is_free(_: &Database, store: &ModelStore) {
    let [key, other] = [(); 2].map(|()| LeaseKey::new(billing(), id("1")));
    let mut session = store.open().await.unwrap();
    store.acquire_lease(&mut session, &key, SECOND).await.unwrap();
    let mut completion = claim(store, &["1"]).await.unwrap();
    store.complete_lease(completion.connection(), &key).await.unwrap().unwrap();
    let mut frozen = store.renew_lease(&key, HOUR);
    freeze_after(2 * SECOND, &mut frozen).await;
    drop(completion);
    let found = store.acquire_lease(&mut session, &other, SECOND).await.unwrap();
    assert!(matches!(found, Acquisition::InFlight { remaining } if remaining > HOUR / 2), "{found:?}");
    assert!(frozen.await.unwrap());
}

async fn deadlock_aborts_one_transaction_after_a_second(_: &Database, store: &ModelStore) {
    let (mut first, mut second) = (claim(store, &["1"]).await.unwrap(), claim(store, &["2"]).await.unwrap());
    advance(store, &mut first, "a").await.unwrap();
    advance(store, &mut second, "b").await.unwrap();
    let mut aborted = pin!(advance(store, &mut first, "b"));
    freeze_after(SECOND / 2, &mut aborted).await;
    assert_eq!(measure(advance(store, &mut second, "a")).await, (None, SECOND / 2));
    assert_eq!(store.classify(&aborted.await.unwrap_err()), Some(Fault::Conflict));
}

async fn claim_ahead_that_times_out_keeps_the_commit(database: &Database, store: &ModelStore) {
    let (mut session, _holder) = (claim(store, &["1"]).await.unwrap(), claim(store, &["3"]).await.unwrap());
    assert!(session.commit_and_claim(&billing(), &[&id("1")], &mut || Some(id("2").into())).await.unwrap());
    assert_eq!(session.begin_and_claim(&billing(), &[&id("2")]).await.unwrap(), [true]);
    assert!(!session.commit_and_claim(&billing(), &[&id("2")], &mut || Some(id("3").into())).await.unwrap());
    assert!(is_recorded(store, "2").await);
    assert_eq!(database.open_transactions(), 1);
}

async fn locked_key_is_skipped_until_its_client_is_killed(database: &Database, store: &ModelStore) {
    let (scope, record) = stored_message();
    let failures = store.failure_store();
    let request = lease_request();
    failures.enqueue(&scope, &[record]).await.unwrap();
    database.set_interceptor(|statement| Reply { latency: SECOND * statement.commits.into(), loss: None });
    let mut frozen = failures.lease(&scope, &request);
    freeze_after(SECOND / 4, &mut frozen).await;
    assert_eq!(failures.lease(&scope, &request).await.unwrap().rows.len(), 0);
    drop(frozen);
    assert_eq!(failures.lease(&scope, &request).await.unwrap().rows.len(), 1);
}

async fn outage_ends_transactions_and_refuses_connections(database: &Database, store: &ModelStore) {
    let (mut holder, mut waiting) = (claim(store, &["1"]).await.unwrap(), pin!(wait_for_claim(store, "1")));
    freeze_after(2 * SECOND, &mut waiting).await;
    database.set_available(false);
    assert_eq!(measure(waiting).await, (Some(Fault::Unavailable), Duration::ZERO));
    assert_eq!(measure(store.open()).await, (Some(Fault::Unavailable), 10 * SECOND));
    let mut connecting = pin!(claim(store, &["1"]));
    freeze_after(SECOND, &mut connecting).await;
    database.set_available(true);
    connecting.await.unwrap();
    assert_eq!(holder.prove_and_commit(&billing(), &[&id("1")]).await.unwrap_err().fault(), Fault::Unknown);
}

async fn slow_commit_times_out_with_an_unknown_outcome(database: &Database, store: &ModelStore) {
    for (latency, has_committed) in [(80 * SECOND, false), (60 * SECOND, true)] {
        database.set_interceptor(move |statement| Reply {
            latency: latency * statement.commits.into(),
            loss: None,
        });
        let mut session = claim(store, &["1"]).await.unwrap();
        let commit = measure(session.prove_and_commit(&billing(), &[&id("1")])).await;
        assert_eq!(
            (commit, is_recorded(store, "1").await),
            ((Some(Fault::Unknown), 35 * SECOND), has_committed)
        );
    }
}

async fn lost_commit_of_a_counter_is_reported_as_unavailable(database: &Database, store: &ModelStore) {
    for (loss, counters) in [(Loss::Request, 0), (Loss::Response, 1)] {
        database.set_interceptor(move |statement| Reply {
            loss: statement.commits.then_some(loss),
            ..Reply::default()
        });
        let error =
            store.open().await.unwrap().record_failure(&billing(), &id("1"), "503").await.unwrap_err();
        assert_eq!((error.fault(), database.attempt_counters().len()), (Fault::Unavailable, counters));
    }
}

async fn observer_receives_committed_changes_in_order(database: &Database, store: &ModelStore) {
    let ((sender, changes), (scope, record)) = (mpsc::channel(), stored_message());
    database.set_observer(move |_, change| sender.send(change).unwrap());
    let mut session = claim(store, &["1"]).await.unwrap();
    session.connection().write("rolled back").await.unwrap();
    session.rollback().await.unwrap();
    for _ in 0..2 {
        store.acquire_lease(&mut session, &LeaseKey::new(billing(), id("1")), Duration::ZERO).await.unwrap();
    }
    let failures = session.record_failure(&billing(), &id("1"), "503").await.unwrap();
    let dead = Transition::failed(Attempt::new(FailureClass::Poison, "503", failures), None);
    session.failures().store(&scope, &record, None, &dead).await.unwrap();
    assert_eq!(database.stored_messages()[0].state, State::Dead);
    StoredFailures::new(store)
        .unwrap()
        .run(&Query::default(), &Bulk::replay().force_overtaken(true), |_, _, _| {})
        .await
        .unwrap();
    let row = store.failure_store().lease(&scope, &lease_request()).await.unwrap().rows[0].id;
    let mut session = claim(store, &["1"]).await.unwrap();
    session.connection().write("applied").await.unwrap();
    session.failures().remove(&[row]).await.unwrap();
    session.prove_and_commit(&billing(), &[&id("1")]).await.unwrap();
    store.prune_records(&Prune::new(billing(), now_utc() + HOUR), &mut None).await.unwrap();

    let (id, class) = (|| "1".to_owned(), Some(FailureClass::Poison));
    let expected = [
        Change::LeaseAcquired { id: id(), is_takeover: false },
        Change::LeaseAcquired { id: id(), is_takeover: true },
        Change::FailureCounted { id: id(), count: 1 },
        Change::Stored { id: id(), state: State::Dead, attempts: 1, class },
        Change::Stored { id: id(), state: State::Waiting, attempts: 0, class },
        Change::Write { value: "applied".to_owned() },
        Change::Record { id: id() },
        Change::Removed { id: id() },
        Change::Pruned { id: id() },
    ];
    assert_eq!(Vec::from_iter(changes.try_iter()), expected);
}

async fn observer_receives_lost_writes_with_their_cause(database: &Database, store: &ModelStore) {
    let (sender, changes) = mpsc::channel();
    database.set_observer(move |_, change| sender.send(change).unwrap());
    for (idle, timed_out) in [(SECOND, false), (SECOND * 61, true)] {
        let mut session = claim(store, &["1"]).await.unwrap();
        session.connection().write("lost").await.unwrap();
        sleep(idle).await;
        session.discard();
        assert_eq!(
            Vec::from_iter(changes.try_iter()),
            [Change::WriteLost { value: "lost".to_owned(), timed_out }]
        );
    }
}

async fn observer_receives_a_failed_write_once(database: &Database, store: &ModelStore) {
    let (sender, changes) = mpsc::channel();
    database.set_observer(move |_, change| sender.send(change).unwrap());
    for loss in [Loss::Request, Loss::Response] {
        database.set_interceptor(move |statement| Reply {
            loss: (statement.name == "write").then_some(loss),
            ..Reply::default()
        });
        let mut session = claim(store, &["1"]).await.unwrap();
        session.connection().write("lost").await.unwrap_err();
        session.discard();
        assert_eq!(
            Vec::from_iter(changes.try_iter()),
            [Change::WriteLost { value: "lost".to_owned(), timed_out: false }]
        );
    }
}
