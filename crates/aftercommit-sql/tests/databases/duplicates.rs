//! A repeated id or sequence is named in a typed error, or skipped on request.

use std::time::SystemTime;

use aftercommit_core::{Duplicate, Fault, StoreError};
use aftercommit_outbox::{Event, OutboxStore as _};

use crate::database::{Database, HOUR};
use crate::producer_store::{ProducerStore, event, publish_ids};

on_each_database!(
    error_names_the_repeated_id_or_sequence,
    existing_id_is_skipped_on_request_and_a_sequence_is_not,
    existing_id_is_not_scheduled_again_before_or_after_its_time,
);

fn numbered(id: &str, sequence: i64) -> Event {
    event(id).with_sequence(sequence).unwrap()
}

fn id(id: &str) -> Duplicate {
    Duplicate::Id(id.to_owned())
}

fn sequence(sequence: i64) -> Duplicate {
    Duplicate::Sequence { aggregate_id: "order-1".to_owned(), sequence }
}

/// Appends the events, or schedules them for a time, in a transaction of their own.
async fn write(
    store: &impl ProducerStore,
    events: &[Event],
    at: Option<SystemTime>,
) -> Result<(), StoreError> {
    let mut tx = store.transaction().await;
    let result = match at {
        Some(at) => store.new_outbox().schedule(&mut tx, events, at).await,
        None => store.new_outbox().append(&mut tx, events).await,
    };
    if result.is_ok() { tx.commit().await } else { tx.rollback().await }.unwrap();
    result
}

async fn error_names_the_repeated_id_or_sequence<S: ProducerStore>(database: &Database<S>) {
    let store = &database.store;
    let later = Some(SystemTime::now() + HOUR);
    store.append(&[numbered("first", 1)]).await;
    write(store, &[event("later")], later).await.unwrap();
    for (events, at, expected) in [
        (vec![event("first")], None, id("first")),
        (vec![event("new"), numbered("first", 2)], None, id("first")),
        (vec![numbered("new", 2), numbered("other", 1)], None, sequence(1)),
        (vec![numbered("new", 5), numbered("other", 5)], None, sequence(5)),
        (vec![event("new"), event("new")], None, id("new")),
        (vec![event("new"), event("later")], later, id("later")),
        (vec![event("new"), event("first")], later, id("first")),
    ] {
        let error = write(store, &events, at).await.unwrap_err();
        assert_eq!((error.fault(), error.duplicate()), (Fault::Refused, Some(&expected)), "{error}");
        assert!(error.to_string().contains(&expected.to_string()), "{error}");
    }
    assert_eq!(publish_ids(&store.new_outbox(), 10).await, ["first"]);
}

async fn existing_id_is_skipped_on_request_and_a_sequence_is_not<S: ProducerStore>(database: &Database<S>) {
    let store = &database.store;
    store.append(&[numbered("first", 1)]).await;
    let repeated = numbered("first", 1).skip_if_exists();
    let changed = numbered("first", 9).skip_if_exists();
    let events = [repeated, numbered("second", 2), changed, numbered("third", 3).skip_if_exists()];
    write(store, &events, None).await.unwrap();

    let error = write(store, &[numbered("other", 1).skip_if_exists()], None).await.unwrap_err();
    assert_eq!(error.duplicate(), Some(&sequence(1)), "{error}");
    assert_eq!(publish_ids(&store.new_outbox(), 10).await, ["first", "second", "third"]);
}

async fn existing_id_is_not_scheduled_again_before_or_after_its_time<S: ProducerStore>(
    database: &Database<S>,
) {
    let store = &database.store;
    let monthly = [event("monthly").skip_if_exists()];
    let past = Some(SystemTime::now() - HOUR);
    write(store, &monthly, Some(SystemTime::now() + HOUR)).await.unwrap();
    write(store, &monthly, past).await.unwrap();
    assert_eq!(publish_ids(&store.new_outbox(), 10).await, [""; 0], "it keeps its first time");

    store.advance_schedule(HOUR * 2).await;
    for expected in [&["monthly"][..], &[]] {
        assert_eq!(publish_ids(&store.new_outbox(), 10).await, expected);
        write(store, &monthly, past).await.unwrap();
    }
}
