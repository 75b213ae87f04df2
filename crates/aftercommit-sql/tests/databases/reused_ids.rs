//! An id that returns with another event type.

use std::sync::mpsc;

use aftercommit_core::{Failure, IdPolicy, Message, MessageId, RetryPolicy, Subscription};
use aftercommit_inbox::dead_letters::{Bulk, Query, State, StoredFailures};
use aftercommit_inbox::driver::Session as _;
use aftercommit_inbox::driver::store::InboxRecord;
use aftercommit_inbox::{Consumer, Outcome, Router, Running};
use aftercommit_model_store::Edit;

use crate::database::{Database, Store, billing};
use crate::harness::{Harness, Mode, billing_orders, eventually, stop};

on_each_database!(
    with_model [
        claims_record_their_types,
        reused_id_is_a_dead_letter_in_every_mode,
        reused_id_blocks_its_key_and_runs_once_the_id_has_the_type,
        stored_messages_with_one_id_and_body_are_both_kept,
        ignored_event_may_share_an_id,
    ],
);

fn id(text: &str) -> MessageId {
    MessageId::new(text).unwrap()
}

/// Its body is its id, so that only the type tells it from the other events of that id.
fn event(id: &str, event_type: &str) -> Message {
    let mut event = Message::new(id.to_owned()).with_id(id.to_owned()).with_key("key");
    event.event_type = Some(event_type.to_owned());
    event
}

/// Its failures are in the database, and its dead letters block their keys.
fn ordered() -> Subscription {
    billing_orders().with_retry(RetryPolicy::new([]).unwrap()).failures_in_database().ordered_by_key()
}

/// Waits for these numbers of applied messages, duplicates and dead letters.
async fn expect_outcomes(running: &Running, expected: [u64; 3]) {
    let outcomes = [Outcome::Applied, Outcome::Duplicate, Outcome::DeadLettered];
    eventually(async || outcomes.map(|outcome| running.counts().get(outcome)), expected).await;
}

async fn claims_record_their_types<S: Store>(database: &Database<S>) {
    database.store.edit(Edit::Clear).await;
    let records = [
        InboxRecord::new(id("a"), Some("it's \\ $1 {messages} é\0")),
        InboxRecord::new(id("b\"é"), None),
        InboxRecord::new(id("c"), Some("1")),
        InboxRecord::new(id("d"), Some("claimed ahead")),
        InboxRecord::new(id("e"), None),
    ];
    let ids = records.each_ref().map(|record| &record.id);
    let consumer = billing();
    let mut session = database.store.open().await.unwrap();
    assert_eq!(session.begin_and_claim_records(&consumer, &records[..2]).await.unwrap(), [true; 2]);
    session.prove_and_commit(&consumer, &ids[..2]).await.unwrap();
    for (index, record) in records.iter().enumerate().skip(2) {
        let claimed = session.begin_and_claim_records(&consumer, std::slice::from_ref(record)).await.unwrap();
        assert_eq!(claimed, [true]);
        let mut next = || records.get(index + 1).cloned();
        session.commit_and_claim(&consumer, &[&record.id], &mut next).await.unwrap();
    }

    let others = ids.map(|id| InboxRecord::new(id.clone(), Some("other")));
    assert_eq!(session.begin_and_claim_records(&consumer, &others).await.unwrap(), [false; 5]);
    let inside = session.read_records(&consumer, &ids).await.unwrap();
    session.rollback().await.unwrap();
    let outside = session.read_records(&consumer, &ids).await.unwrap();
    for mut found in [inside, outside] {
        found.sort_by(|a, b| a.id.cmp(&b.id));
        assert_eq!(found, records);
    }
}

async fn reused_id_is_a_dead_letter_in_every_mode<S: Store>(database: &Database<S>) {
    let unordered = billing_orders().failures_in_database();
    for (mode, subscription) in [
        (Mode::Single, unordered.clone().failures_at_broker()),
        (Mode::Batch, unordered.clone()),
        (Mode::Lease, unordered),
    ] {
        let harness = Harness::new(database, subscription).await;
        database.store.edit(Edit::InsertRecords(billing(), vec![id("untyped")])).await;
        harness
            .send([
                event("1", "created"),
                event("1", "cancelled"),
                event("1", "created"),
                Message::new("1").with_id("1").with_key("key"),
                event("untyped", "cancelled"),
            ])
            .await;
        let (sender, errors) = mpsc::channel();
        let consumer = harness.consumer(mode).await;
        let running = harness
            .start(consumer.on_dead_letter(move |dead| sender.send(dead.error.clone()).unwrap()))
            .await;
        expect_outcomes(&running, [1, 3, 1]).await;
        stop(running).await;
        assert_eq!(harness.recorder.succeeded(), ["1"], "{mode:?}");
        let error = errors.try_recv().unwrap();
        let types = r#"of type "created", but this message has the type "cancelled"; "#;
        assert!(error.contains(types) && error.contains(r#"id = ["type", "/orderId"]"#), "{error}");
    }
}

async fn reused_id_blocks_its_key_and_runs_once_the_id_has_the_type<S: Store>(database: &Database<S>) {
    let harness = Harness::new(database, ordered()).await;
    harness.send([event("1", "created")]).await;
    let running = harness.run(Mode::Single).await;
    harness.expect(1, &[]).await;
    stop(running).await;

    harness.send([event("1", "cancelled"), event("1", "refunded"), event("2", "created")]).await;
    let running = harness.run(Mode::Batch).await;
    harness.expect(1, &[(State::Dead, 1), (State::Waiting, 2)]).await;
    stop(running).await;

    let failures = StoredFailures::new(&database.store).unwrap();
    let summary = failures.run(&Query::default(), &Bulk::replay(), |_, _, _| {}).await.unwrap();
    assert_eq!(summary.replayed, 1);
    let with_type = IdPolicy::from_fn(|message| {
        Some(format!(
            "{}/{}",
            message.event_type.as_deref()?,
            std::str::from_utf8(message.id.as_deref()?).ok()?
        ))
    });
    let consumer = harness.consumer(Mode::Single).await.ids(with_type).former_ids(IdPolicy::default());
    let running = harness.start(consumer).await;
    harness.expect(4, &[]).await;
    stop(running).await;
    assert_eq!(harness.recorder.succeeded(), ["1", "1", "1", "2"]);
}

async fn stored_messages_with_one_id_and_body_are_both_kept<S: Store>(database: &Database<S>) {
    let harness = Harness::new(database, ordered()).await;
    harness.recorder.fail("1", 1, Failure::poison);
    harness.send([event("1", "created"), event("1", "cancelled"), event("1", "cancelled")]).await;
    let running = harness.run(Mode::Single).await;
    harness.expect(0, &[(State::Dead, 1), (State::Waiting, 1)]).await;
    stop(running).await;
}

async fn ignored_event_may_share_an_id<S: Store>(database: &Database<S>) {
    let harness = Harness::new(database, ordered()).await;
    harness.send([event("1", "created"), event("1", "viewed")]).await;
    let router = Router::new().on_type("created", harness.recorder.clone()).ignore_others();
    let running = harness.start(Consumer::new(harness.any_store().await, router)).await;
    expect_outcomes(&running, [1, 1, 0]).await;
    stop(running).await;
}
