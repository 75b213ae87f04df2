//! The insertion order of events without a sequence, where it depends on plain SQL or on the optional index.

use aftercommit_outbox::OutboxStore;

use crate::database::{Database, SqlStore};
use crate::producer_store::claim;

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

async fn expect_order_once_the_index_is_migrated<S: SqlStore>(
    database: &Database<S>,
    outbox: &impl OutboxStore,
) {
    database
        .store
        .execute(&format!("DROP INDEX {{s}}.outbox_unsequenced; {}", insert("b", &["b1", "b2", "b3"])))
        .await;
    outbox.check().await.unwrap();
    assert_eq!([claim(outbox, 1).await, claim(outbox, 1).await], [["b1"], ["b2"]]);
    database.sandbox.migrate(&database.store).await.unwrap();
    assert_eq!(claim(outbox, 1).await, [""; 0]);
}

#[tokio::test]
async fn unsequenced_events_keep_insertion_order_on_postgres() {
    let database = Database::postgres().await;
    expect_postponed_events_are_skipped(&database, &database.store.outbox()).await;
    expect_order_once_the_index_is_migrated(&database, &database.store.outbox()).await;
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
    expect_order_once_the_index_is_migrated(&database, &database.store.outbox()).await;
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
