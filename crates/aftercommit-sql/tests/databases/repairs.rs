//! Finding overtaken dead letters, dead-lettering retries, and moving rows to another source.

use aftercommit_core::{Failure, FailureClass, Fault, Message, RetryPolicy, Subscription};
use aftercommit_inbox::dead_letters::State::{Dead, Retrying, Waiting};
use aftercommit_inbox::dead_letters::{Bulk, DeadLetterFilter, Query, StoredFailures};
use aftercommit_inbox::driver::dead_letters::Summary;
use aftercommit_inbox::driver::failures::{Attempt, LeaseRequest, Scope, Transition};
use aftercommit_inbox::driver::{Failures, Session as _};
use time::OffsetDateTime;

use crate::database::{Database, HOUR, Store};
use crate::harness::{Harness, Mode, enqueue, message, record, stop};

on_each_database!(with_model [
    only_an_applied_newer_message_overtakes_a_dead_letter,
    overtaking_is_unknown_without_blocking_keys,
    leased_retry_stays_a_dead_letter_and_unblocks_its_key,
    moved_rows_keep_their_order_and_identity,
], blocking_dead_letter_is_replayed_without_force);

fn subscription(source: &str) -> Subscription {
    let retry = RetryPolicy::new([HOUR]).unwrap().blocking_keys();
    Subscription::new("billing", source).unwrap().unordered().with_retry(retry)
}

/// Each id with its objection, sorted.
async fn overtaken<S: Store>(database: &Database<S>, filter: DeadLetterFilter) -> Vec<String> {
    let admin = database.store.failure_admin();
    let rows = admin.overtaken(&Query::new(filter), usize::MAX).await.unwrap();
    let entries = admin.entries(&Vec::from_iter(rows.keys().copied())).await.unwrap().into_iter();
    let mut found = Vec::from_iter(
        entries.map(|it| format!("{} {}", it.letter.message_id.unwrap(), rows[&it.row].as_str())),
    );
    found.sort();
    found
}

async fn run<S: Store>(database: &Database<S>, query: &Query, bulk: Bulk) -> Summary {
    StoredFailures::new(&database.store).unwrap().run(query, &bulk, |_, _, _| {}).await.unwrap()
}

/// Stores a failure of `a-0`, as the instance does that has loaded its row.
async fn retry<S: Store>(database: &Database<S>, scope: &Scope, row: i64) {
    let (now, mut session) = (OffsetDateTime::now_utc(), database.store.open().await.unwrap());
    let attempt = Attempt::new(FailureClass::Transient, "timed out", Failures::new(1, now, now));
    let (record, transition) = (record(scope, message("a", 0)), Transition::failed(attempt, Some(HOUR)));
    session.failures().store(scope, &record, Some(row), &transition).await.unwrap();
}

/// Leases the first row for an hour.
async fn lease<S: Store>(database: &Database<S>, scope: &Scope) -> i64 {
    let mut request = LeaseRequest::default();
    (request.owner, request.duration) = ("frozen".to_owned(), HOUR);
    let limits = &mut request.limits;
    (limits.keys, limits.rows, limits.rows_per_key, limits.bytes) = (1, 1, 1, usize::MAX);
    database.store.failure_store().lease(scope, &request).await.unwrap().rows[0].id
}

async fn only_an_applied_newer_message_overtakes_a_dead_letter<S: Store>(database: &Database<S>) {
    for mode in [Mode::Single, Mode::Batch, Mode::Lease] {
        let harness = Harness::new(database, subscription("orders")).await;
        for id in ["a-0", "a-1", "a-3", "b-0", "b-1", "c-1", "d-0", "e-0"] {
            harness.recorder.fail(id, 99, Failure::poison);
        }
        harness.enqueue([message("e", 0), message("e", 1)]).await;
        for (key, count) in [("a", 4), ("b", 2), ("c", 2), ("d", 1)] {
            harness.send((0..count).map(|n| message(key, n))).await;
        }
        let first = harness.run(mode).await;
        harness.expect(3, &[(Dead, 8)]).await;
        stop(first).await;
        // Redeliveries are not newer.
        harness.send([message("c", 0), message("c", 1), message("b", 0), message("d", 1)]).await;
        let second = harness.run(mode).await;
        harness.expect(4, &[(Dead, 8)]).await;
        stop(second).await;
        let expected = ["a-0 overtaken", "a-1 overtaken", "d-0 overtaken", "e-0 overtaken"];
        assert_eq!(overtaken(database, DeadLetterFilter::new()).await, expected, "{mode:?}");
        assert_eq!(overtaken(database, DeadLetterFilter::new().message_id("a-0")).await, expected[..1]);

        let (failures, successor) = (
            StoredFailures::new(&database.store).unwrap(),
            Query::new(DeadLetterFilter::new().message_id("b-1")),
        );
        failures.run(&successor, &Bulk::discard(), |_, _, _| {}).await.unwrap();
        assert_eq!(overtaken(database, DeadLetterFilter::new().key("b")).await, ["b-0 maybeOvertaken"]);
    }
}

async fn overtaking_is_unknown_without_blocking_keys<S: Store>(database: &Database<S>) {
    let harness = Harness::new(database, subscription("orders").with_retry(RetryPolicy::default())).await;
    harness.recorder.fail("a-0", 2, Failure::poison);
    harness.send([message("a", 0), Message::new("a-0").with_id("keyless")]).await;
    let running = harness.run(Mode::Single).await;
    harness.expect(0, &[(Dead, 2)]).await;
    assert_eq!(overtaken(database, DeadLetterFilter::new()).await, ["a-0 maybeOvertaken"]);
    stop(running).await;
    let unforced = run(database, &Query::default(), Bulk::replay()).await;
    assert_eq!((unforced.replayed, unforced.left), (1, 1));
    assert_eq!(run(database, &Query::default(), Bulk::replay().force_overtaken(true)).await.replayed, 1);
}

/// Its history has no attempt, and its successor has neither a row nor an inbox record.
async fn blocking_dead_letter_is_replayed_without_force<S: Store>(database: &Database<S>) {
    let scope = Scope::of(&Subscription::new("billing", "orders").unwrap());
    enqueue(&database.store, &scope, (0..3).map(|n| message("a", n))).await;
    let row = lease(database, &scope).await;
    let now = OffsetDateTime::now_utc();
    let attempt = Attempt::new(FailureClass::Transient, "timed out", Failures::new(1, now, now));
    let mut outage = Transition::failed(attempt, Some(HOUR));
    outage.error = outage.attempt.take().map(|it| it.error);
    for _ in 0..2 {
        let mut session = database.store.open().await.unwrap();
        session.failures().store(&scope, &record(&scope, message("a", 0)), Some(row), &outage).await.unwrap();
    }
    let admin = database.store.failure_admin();
    assert!(admin.details(&[row]).await.unwrap()[0].history.is_empty());
    assert_eq!(admin.dead_letter(&[row]).await.unwrap(), [row]);

    let successor = Query::new(DeadLetterFilter::new().message_id("a-1")).state(Waiting);
    assert_eq!(run(database, &successor, Bulk::discard()).await.discarded, 1);
    assert_eq!(run(database, &Query::default(), Bulk::replay()).await.replayed, 1);
}

async fn leased_retry_stays_a_dead_letter_and_unblocks_its_key<S: Store>(database: &Database<S>) {
    let harness = Harness::new(database, subscription("orders")).await;
    let scope = Scope::of(&harness.subscription);
    let admin = database.store.failure_admin();
    enqueue(&database.store, &scope, (0..3).map(|n| message("a", n))).await;
    let row = lease(database, &scope).await;
    retry(database, &scope, row).await;
    assert_eq!(admin.dead_letter(&[row, row + 1]).await.unwrap(), [row]);
    assert!(overtaken(database, DeadLetterFilter::new()).await.is_empty());

    // The instance can record neither a failure nor a success.
    retry(database, &scope, row).await;
    let mut session = database.store.open().await.unwrap();
    session.begin().await.unwrap();
    assert!(session.failures().remove(&[row]).await.unwrap().is_empty());
    session.rollback().await.unwrap();
    drop(session);

    harness.make_due().await;
    let running = harness.run(Mode::Single).await;
    harness.expect(2, &[(Dead, 1)]).await;
    assert_eq!(overtaken(database, DeadLetterFilter::new()).await, ["a-0 overtaken"]);
    assert_eq!(admin.entries(&[row]).await.unwrap()[0].letter.error.as_deref(), Some("timed out"));
    stop(running).await;
}

async fn moved_rows_keep_their_order_and_identity<S: Store>(database: &Database<S>) {
    let harness = Harness::new(database, subscription("orders")).await;
    let (old, new) = (Scope::of(&subscription("old")), Scope::of(&harness.subscription));
    let admin = database.store.failure_admin();
    enqueue(&database.store, &old, (0..205).map(|n| message("a", n))).await;
    let leased = lease(database, &old).await;
    retry(database, &old, leased).await;
    enqueue(&database.store, &old, [Message::new("keyless").with_id("keyless")]).await;
    enqueue(&database.store, &new, [message("a", 204)]).await;
    assert_eq!(admin.move_rows(&old, &new, 0).await.unwrap_err().fault(), Fault::Conflict);

    harness.make_due().await;
    let first = admin.move_rows(&old, &new, 0).await.unwrap();
    let second = admin.move_rows(&old, &new, *first.last().unwrap()).await.unwrap();
    assert_eq!((first.len(), second.len()), (200, 6));
    assert_eq!(admin.sources().await.unwrap(), [("billing".to_owned(), "orders".to_owned(), 207)]);
    assert_eq!(database.store.failure_store().pending(&old).await.unwrap().next_due, None);

    // The instance whose lease expired changes nothing, and a redelivery adds no row.
    retry(database, &old, leased).await;
    enqueue(&database.store, &new, [message("a", 7)]).await;
    harness.expect(0, &[(Retrying, 1), (Waiting, 206)]).await;
    harness.send([message("a", 205)]).await;
    let running = harness.run(Mode::Batch).await;
    harness.expect(207, &[]).await;
    assert_eq!(harness.recorder.order_of("a"), Vec::from_iter(0..206));
    stop(running).await;
}
