//! Scheduled events and their cancellation.

use std::sync::Mutex;
use std::time::{Duration, SystemTime};

use aftercommit_core::Fault;
use aftercommit_outbox::admin::{Batch, OutboxFilter, Status};
use aftercommit_outbox::driver::{Backlog, ClaimRequest, Token};
use aftercommit_outbox::{Cancellation, Orders, OutboxAdmin as _, OutboxStore};
use aftercommit_sql::{PgInboxOptions, PgOutbox};
use futures_util::future::join_all;

use crate::database::{Database, HOUR};
use crate::harness::eventually;
use crate::producer_store::{ProducerStore, event, publish, publish_ids};

on_each_database!(
    event_is_not_in_the_backlog_and_blocks_nothing_until_due,
    event_is_published_at_its_time_and_not_before,
    cancellation_reports_whether_it_was_in_time,
    cancellation_racing_a_relay_is_too_late_exactly_if_published,
    overdue_events_are_published_once_and_in_order_by_several_relays,
    invalid_events_are_refused,
    event_whose_id_was_reused_fails_without_blocking_others,
    postponed_event_that_was_never_claimed_has_no_age,
);

async fn schedule(store: &impl ProducerStore, ids: &[&str], time: SystemTime) {
    let mut tx = store.transaction().await;
    store
        .new_outbox()
        .schedule(&mut tx, &Vec::from_iter(ids.iter().map(|id| event(id))), time)
        .await
        .unwrap();
    tx.commit().await.unwrap();
}

async fn cancel(store: &impl ProducerStore, id: &str) -> Cancellation {
    let mut tx = store.transaction().await;
    let result = store.new_outbox().cancel(&mut tx, id).await.unwrap();
    tx.commit().await.unwrap();
    result
}

async fn event_is_not_in_the_backlog_and_blocks_nothing_until_due<S: ProducerStore>(database: &Database<S>) {
    let (store, now) = (&database.store, SystemTime::now());
    schedule(store, &["last"], now + HOUR * 2).await;
    schedule(store, &["second", "third"], now + HOUR).await;
    let outbox = store.new_outbox();
    assert_eq!(outbox.backlog().await.unwrap(), Backlog::default());
    let listed = outbox.list_scheduled(&OutboxFilter::default(), 2).await.unwrap();
    assert_eq!(Vec::from_iter(listed.iter().map(|entry| entry.id.as_str())), ["second", "third"]);
    assert!(listed[0].next_attempt_at.unwrap() >= now + HOUR);
    store.append(&[event("at once")]).await;
    assert_eq!(publish_ids(&outbox, 10).await, ["at once"]);

    store.append(&[event("first")]).await;
    store.advance_schedule(HOUR * 3).await;
    let backlog = outbox.backlog().await.unwrap();
    assert!(backlog.pending == 4 && backlog.oldest > HOUR, "overdue events are a backlog: {backlog:?}");
    assert_eq!(publish_ids(&store.new_outbox(), 10).await, ["first", "second", "third", "last"]);
    assert!(outbox.list_scheduled(&OutboxFilter::default(), 2).await.unwrap().is_empty());
}

async fn event_is_published_at_its_time_and_not_before<S: ProducerStore>(database: &Database<S>) {
    let (outbox, time) = (database.store.new_outbox(), SystemTime::now() + Duration::from_millis(700));
    schedule(&database.store, &["a"], time).await;
    eventually(async || publish_ids(&outbox, 10).await, vec!["a".to_owned()]).await;
    assert!(SystemTime::now() >= time);
}

async fn cancellation_reports_whether_it_was_in_time<S: ProducerStore>(database: &Database<S>) {
    let store = &database.store;
    schedule(store, &["early", "overdue", "undone"], SystemTime::now() + HOUR).await;
    assert_eq!(
        [cancel(store, "early").await, cancel(store, "early").await],
        [Cancellation::Cancelled, Cancellation::NotFound]
    );
    let mut tx = store.transaction().await;
    assert_eq!(store.new_outbox().cancel(&mut tx, "undone").await.unwrap(), Cancellation::Cancelled);
    tx.rollback().await.unwrap();
    store.advance_schedule(HOUR * 2).await;
    assert_eq!(cancel(store, "overdue").await, Cancellation::Cancelled, "no relay has taken it");
    assert_eq!(publish_ids(&store.new_outbox(), 10).await, ["undone"]);
    assert_eq!(cancel(store, "undone").await, Cancellation::TooLate);

    schedule(store, &["early"], SystemTime::UNIX_EPOCH).await;
    assert_eq!(
        publish_ids(&store.new_outbox(), 10).await,
        ["early"],
        "a cancelled id can be scheduled again"
    );
}

async fn cancellation_racing_a_relay_is_too_late_exactly_if_published<S: ProducerStore>(
    database: &Database<S>,
) {
    let store = &database.store;
    let ids = Vec::from_iter((0..120).map(|number| format!("{number:03}")));
    let (mut published, mut too_late) = (Vec::new(), Vec::new());
    for ids in ids.chunks(6) {
        schedule(store, &Vec::from_iter(ids.iter().map(String::as_str)), SystemTime::UNIX_EPOCH).await;
        let cancelling = async {
            for id in ids.iter().rev() {
                match cancel(store, id).await {
                    Cancellation::TooLate => too_late.push(id.clone()),
                    other => assert_eq!(other, Cancellation::Cancelled),
                }
            }
        };
        let relay = store.new_outbox();
        published.extend(tokio::join!(publish_ids(&relay, 10), cancelling).0);
    }
    published.extend(publish_ids(&store.new_outbox(), 1000).await);
    published.sort();
    too_late.sort();
    assert_eq!(published, too_late);
}

async fn overdue_events_are_published_once_and_in_order_by_several_relays<S: ProducerStore>(
    database: &Database<S>,
) {
    let ids = Vec::from_iter((0..300).map(|number| format!("{number:03}")));
    // The later ones are written first.
    for (index, ids) in ids.chunks(100).enumerate().rev() {
        let time = SystemTime::UNIX_EPOCH + Duration::from_secs(index as u64);
        schedule(&database.store, &Vec::from_iter(ids.iter().map(String::as_str)), time).await;
    }
    let published = Mutex::new(Vec::new());
    let relay = async |_| {
        let outbox = database.store.new_outbox();
        let token = Token::new("relay", rand::random());
        let orders = Orders::default();
        let step = async || {
            let events = outbox.claim(&token, HOUR, &ClaimRequest::new(20, &orders)).await.unwrap();
            published.lock().unwrap().extend(events.iter().map(|event| event.id.clone()));
            outbox
                .complete(&token, &Vec::from_iter(events.iter().map(|event| event.id.as_str())))
                .await
                .unwrap();
            published.lock().unwrap().len() >= ids.len()
        };
        eventually(step, true).await;
    };
    join_all((0..3).map(relay)).await;
    assert_eq!(*published.lock().unwrap(), ids);
}

async fn invalid_events_are_refused<S: ProducerStore>(database: &Database<S>) {
    let (store, later) = (&database.store, SystemTime::now() + HOUR);
    let outbox = store.new_outbox();
    store.append(&[event("appended")]).await;
    schedule(store, &["scheduled"], later).await;
    for (invalid, time, reason) in [
        (event("a").with_sequence(1).unwrap(), later, "without a sequence"),
        (event("appended"), later, "already has the id appended"),
        (event("scheduled"), later, "already has the id scheduled"),
        (event("a"), later + HOUR * 24 * 366 * 8000, "out of range"),
    ] {
        let error = outbox.schedule(&mut *store.transaction().await, &[invalid], time).await.unwrap_err();
        assert!(error.fault() == Fault::Refused && error.to_string().contains(reason), "{error}");
    }
    let error = outbox
        .schedule(&mut *store.sqlx_pool().acquire().await.unwrap(), &[event("a")], later)
        .await
        .unwrap_err();
    assert!(error.to_string().contains("inside a transaction"), "{error}");
    assert_eq!(publish_ids(&outbox, 10).await, ["appended"]);
}

async fn event_whose_id_was_reused_fails_without_blocking_others<S: ProducerStore>(database: &Database<S>) {
    let (store, outbox) = (&database.store, database.store.new_outbox());
    schedule(store, &["taken", "other"], SystemTime::UNIX_EPOCH).await;
    store.append(&[event("taken")]).await;
    assert_eq!(publish_ids(&outbox, 10).await, ["taken", "other"]);
    let failed = outbox.list(&OutboxFilter::default(), 10).await.unwrap();
    let [entry] = &failed[..] else { panic!("{failed:?}") };
    assert!(
        entry.status == Status::Failed && entry.last_error.as_ref().unwrap().contains("the id taken,"),
        "{entry:?}"
    );
    outbox.retry(&Batch::new(OutboxFilter::default(), 10)).await.unwrap();
    let retried = publish(&outbox, 10).await;
    assert_eq!((&retried[0].id, retried[0].message.body.as_deref()), (&entry.id, Some(&b"{}"[..])));
}

async fn postponed_event_that_was_never_claimed_has_no_age<S: ProducerStore>(database: &Database<S>) {
    database.store.append(&[event("a")]).await;
    let (later, earlier) = (S::shifted("next_attempt_at", 3600), S::shifted("occurred_at", -3600));
    database
        .store
        .execute(&format!(
            "UPDATE {{s}}.outbox_events SET next_attempt_at = {later}, occurred_at = {earlier}"
        ))
        .await;
    assert_eq!(database.store.new_outbox().backlog().await.unwrap().oldest, Duration::ZERO);
}

#[tokio::test]
async fn uncommitted_cancellation_blocks_only_its_event() {
    let database = Database::postgres().await;
    let store = &database.store;
    schedule(store, &["a", "b", "c"], SystemTime::UNIX_EPOCH).await;
    let mut tx = store.transaction().await;
    assert_eq!(store.outbox().cancel(&mut tx, "a").await.unwrap(), Cancellation::Cancelled);
    assert_eq!(publish_ids(&store.outbox(), 10).await, ["b", "c"]);

    let second = async {
        eventually(async || database.sandbox.open_transactions().await.unwrap(), 2).await;
        tx.commit().await.unwrap();
    };
    assert_eq!(tokio::join!(cancel(store, "a"), second).0, Cancellation::NotFound);
    assert_eq!(publish_ids(&store.outbox(), 10).await, [""; 0]);
    database.remove().await;
}

#[tokio::test]
async fn locked_table_does_not_stop_other_events() {
    let database = Database::postgres().await;
    let schema = database.store.schema().await.unwrap();
    let options =
        PgInboxOptions::default().schema(&schema).unwrap().lock_timeout(Duration::from_millis(50)).unwrap();
    let outbox = PgOutbox::with_options(database.store.pool().clone(), options);
    database.store.append(&[event("a")]).await;
    let mut tx = database.store.transaction().await;
    sqlx::raw_sql(sqlx::AssertSqlSafe(format!("LOCK {schema}.outbox_scheduled")))
        .execute(&mut *tx)
        .await
        .unwrap();
    assert_eq!(publish_ids(&outbox, 10).await, ["a"]);
    assert_eq!(outbox.backlog().await.unwrap().pending, 0);
    tx.rollback().await.unwrap();
    database.remove().await;
}
