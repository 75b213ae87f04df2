//! The insertion order of events without a sequence, where it depends on plain SQL or on the optional index.

use aftercommit_outbox::{ClaimRequest, Orders, OutboxStore, Token};

use crate::database::{Database, HOUR, Store};

async fn claim(outbox: &impl OutboxStore, most: usize) -> Vec<String> {
    let claimed =
        outbox.claim(&Token::new("relay", 1), HOUR, &ClaimRequest::new(most, &Orders::default())).await;
    claimed.unwrap().into_iter().map(|event| event.id).collect()
}

fn insert(aggregate: &str, ids: &[&str]) -> String {
    let rows = Vec::from_iter(ids.iter().map(|id| format!("('{id}', 'orders', '{aggregate}')"))).join(", ");
    format!("INSERT INTO {{s}}.outbox_events (event_id, destination, aggregate_id) VALUES {rows}")
}

async fn a_scheduled_event_blocks_nothing<S: Store>(database: &Database<S>, outbox: &impl OutboxStore) {
    database.store.execute(&insert("a", &["a1", "a2", "a3", "a4"])).await;
    let later = S::shifted("next_attempt_at", 3600);
    let schedule =
        format!("UPDATE {{s}}.outbox_events SET next_attempt_at = {later} WHERE event_id IN ('a1', 'a3')");
    database.store.execute(&schedule).await;
    assert_eq!(claim(outbox, 10).await, ["a2", "a4"]);
}

async fn the_order_begins_with_the_migration<S: Store>(database: &Database<S>, outbox: &impl OutboxStore) {
    database
        .store
        .execute(&format!("DROP INDEX {{s}}.outbox_unsequenced; {}", insert("b", &["b1", "b2", "b3"])))
        .await;
    outbox.check().await.unwrap();
    assert_eq!([claim(outbox, 1).await, claim(outbox, 1).await], [["b1"], ["b2"]]);
    database.stage.migrate(&database.store).await.unwrap();
    assert_eq!(claim(outbox, 1).await, [""; 0]);
}

#[tokio::test]
async fn on_postgres() {
    let database = Database::postgres().await;
    a_scheduled_event_blocks_nothing(&database, &database.store.outbox()).await;
    the_order_begins_with_the_migration(&database, &database.store.outbox()).await;
    database.remove().await;
}

#[tokio::test]
async fn on_mysql() {
    let database = Database::mysql().await;
    a_scheduled_event_blocks_nothing(&database, &database.store.outbox()).await;
    database.remove().await;
}

#[tokio::test]
async fn on_sqlite() {
    let database = Database::sqlite().await;
    a_scheduled_event_blocks_nothing(&database, &database.store.outbox()).await;
    the_order_begins_with_the_migration(&database, &database.store.outbox()).await;
    database.remove().await;
}

/// A late commit has become the head, while another relay's uncommitted claim has locked the former head.
#[tokio::test]
async fn a_claim_ends_before_an_event_that_another_claim_has_locked() {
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
