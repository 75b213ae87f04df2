//! The order of events without a sequence, where it depends on plain SQL, on scheduling or on the index.

use std::time::{Duration, SystemTime};

use aftercommit_core::Fault;
use aftercommit_outbox::admin::OutboxFilter;
use aftercommit_outbox::{OutboxAdmin as _, OutboxStore};
use test_support::until::until;

use crate::database::{Database, SqlStore};
use crate::migrations::Catalog as _;
use crate::producer_store::{ProducerStore, claim, event, publish_ids};

on_each_database!(due_scheduled_event_waits_for_a_failed_one_and_blocks_later_ones);

fn insert(aggregate: &str, ids: &[&str]) -> String {
    let rows = Vec::from_iter(ids.iter().map(|id| format!("('{id}', 'orders', '{aggregate}')"))).join(", ");
    format!("INSERT INTO {{s}}.outbox_events (event_id, destination, aggregate_id) VALUES {rows}")
}

async fn expect_postponed_events_are_skipped<S: SqlStore>(database: &Database<S>, outbox: &impl OutboxStore) {
    database.store.execute(&insert("a", &["a1", "a2", "a3", "a4"])).await;
    let later = S::shifted("next_attempt_at", 3600);
    let schedule =
        format!("UPDATE {{s}}.outbox_events SET next_attempt_at = {later} WHERE event_id IN ('a1', 'a3')");
    database.store.execute(&schedule).await;
    assert_eq!(claim(outbox, 10).await, ["a2", "a4"]);
}

async fn expect_relay_is_refused_until_the_index_is_migrated<S: SqlStore>(
    database: &Database<S>,
    outbox: &impl OutboxStore,
) {
    database.store.execute("DROP INDEX {s}.outbox_append_order").await;
    let error = outbox.check().await.unwrap_err();
    assert!(error.fault() == Fault::Schema && error.to_string().contains("outbox_append_order"), "{error}");
    database.sandbox.migrate(&database.store).await.unwrap();
    outbox.check().await.unwrap();
}

async fn due_scheduled_event_waits_for_a_failed_one_and_blocks_later_ones<S: ProducerStore>(
    database: &Database<S>,
) {
    let store = &database.store;
    let outbox = store.new_outbox();
    store.append(&[event("failed"), event("first").with_sequence(1).unwrap()]).await;
    store.execute("UPDATE {s}.outbox_events SET status = 'failed' WHERE event_id = 'failed'").await;
    let mut tx = store.transaction().await;
    outbox.schedule(&mut tx, &[event("scheduled")], SystemTime::UNIX_EPOCH).await.unwrap();
    tx.commit().await.unwrap();
    assert_eq!(claim(&outbox, 10).await, [""; 0]);
    store.append(&[event("second").with_sequence(2).unwrap()]).await;

    let entries = outbox.list(&OutboxFilter::default(), 10).await.unwrap();
    let neighbours: Vec<_> = entries
        .iter()
        .map(|it| [Some(it.id.as_str()), it.waits_for.as_deref(), it.holds_up.as_deref()])
        .collect();
    let expected = [
        [Some("failed"), None, Some("first")],
        [Some("first"), Some("failed"), Some("scheduled")],
        [Some("scheduled"), Some("failed"), Some("second")],
        [Some("second"), Some("failed"), None],
    ];
    assert_eq!(neighbours, expected);

    store.execute("DELETE FROM {s}.outbox_events WHERE event_id = 'failed'").await;
    assert_eq!(publish_ids(&outbox, 2).await, ["first", "scheduled"]);
}

#[tokio::test]
async fn unsequenced_events_keep_insertion_order_on_postgres() {
    let database = Database::postgres().await;
    expect_postponed_events_are_skipped(&database, &database.store.outbox()).await;
    expect_relay_is_refused_until_the_index_is_migrated(&database, &database.store.outbox()).await;
    database.remove().await;
}

#[tokio::test]
async fn unsequenced_events_keep_insertion_order_on_mysql() {
    let database = Database::mysql().await;
    expect_postponed_events_are_skipped(&database, &database.store.outbox()).await;
    database.remove().await;
}

#[tokio::test]
async fn unsequenced_events_keep_insertion_order_on_sqlite() {
    let database = Database::sqlite().await;
    expect_postponed_events_are_skipped(&database, &database.store.outbox()).await;
    expect_relay_is_refused_until_the_index_is_migrated(&database, &database.store.outbox()).await;
    database.remove().await;
}

#[tokio::test]
async fn locked_outbox_is_indexed_without_blocking_producers() {
    let database = Database::postgres().await;
    let store = &database.store;
    let outbox = store.new_outbox();
    store.execute("DROP INDEX {s}.outbox_append_order").await;
    let mut open = store.transaction().await;
    outbox.append(&mut open, &[event("before")]).await.unwrap();
    let produce = async {
        let index =
            "SELECT indexrelid::text FROM pg_index WHERE indexrelid = to_regclass('{s}.outbox_append_order')";
        until("the concurrent build", Duration::from_secs(30), async || !store.texts(index).await.is_empty())
            .await;
        store.append(&[event("during")]).await;
        open.commit().await.unwrap();
    };
    let (migrated, ()) = tokio::join!(store.migrate(), produce);
    migrated.unwrap();
    outbox.check().await.unwrap();
    assert_eq!(publish_ids(&outbox, 10).await, ["before", "during"]);
    database.remove().await;
}

/// A late commit has become the head, while another relay's uncommitted claim has locked the former head.
#[tokio::test]
async fn claim_stops_before_an_event_that_another_claim_has_locked() {
    let database = Database::postgres().await;
    database.store.execute(&insert("a", &["late", "locked", "behind"])).await;
    let mut other = database.store.pool().begin().await.unwrap();
    let schema = database.store.schema().await.unwrap();
    let lock = format!("SELECT FROM {schema}.outbox_events WHERE event_id = 'locked' FOR UPDATE");
    sqlx::raw_sql(sqlx::AssertSqlSafe(lock)).execute(&mut *other).await.unwrap();
    assert_eq!(claim(&database.store.outbox(), 10).await, ["late"]);
    other.rollback().await.unwrap();
    database.remove().await;
}
