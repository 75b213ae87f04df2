//! Claims that resume within an aggregate's backlog keep its order.

use std::ops::Range;

use aftercommit_outbox::OutboxStore as _;
use aftercommit_outbox::driver::Token;
use aftercommit_sql::{PgInbox, PgOutbox};

use crate::database::{Database, SqlStore as _};
use crate::producer_store::{claim, publish_ids};

const REPUBLISH: &str = "status = 'pending', published_at = NULL, next_attempt_at = now()";
const FAIL: &str = "status = 'failed', published_at = NULL";

/// Longer than a claim's window, so that a republished event is outside it.
const LONG: u32 = 900;

struct Backlog {
    database: Database<PgInbox>,
    outbox: PgOutbox,
}

impl Backlog {
    /// Appends the events from 100 to before `end`, and publishes those before 108.
    async fn until(end: u32) -> Self {
        let database = Database::postgres().await;
        let backlog = Self { outbox: database.store.outbox(), database };
        backlog.append(100..end).await;
        for _ in 0..4 {
            assert_eq!(backlog.publish().await.len(), 2);
        }
        backlog
    }

    async fn append(&self, Range { start, end }: Range<u32>) {
        let sql = format!(
            "INSERT INTO {{s}}.outbox_events (event_id, destination, aggregate_id, sequence) \
             SELECT n, 'orders', 'a', n FROM generate_series({start}, {end} - 1) AS n"
        );
        self.database.store.execute(&sql).await;
    }

    async fn update(&self, set: &str, condition: &str) {
        self.database.store.execute(&format!("UPDATE {{s}}.outbox_events SET {set} WHERE {condition}")).await;
    }

    async fn publish(&self) -> Vec<String> {
        publish_ids(&self.outbox, 2).await
    }
}

#[tokio::test]
async fn lease_of_another_relay_blocks_the_backlog_until_it_expires() {
    let backlog = Backlog::until(LONG).await;
    assert_eq!(claim(&backlog.database.store.outbox(), 2).await, ["108", "109"]);
    assert_eq!(backlog.publish().await, [""; 0]);
    backlog.update("locked_until = now()", "status = 'processing'").await;
    assert_eq!(backlog.publish().await, ["108", "109"]);
    backlog.database.remove().await;
}

#[tokio::test]
async fn history_that_is_republished_during_a_claim_precedes_the_backlog() {
    let backlog = Backlog::until(LONG).await;
    assert_eq!(claim(&backlog.outbox, 2).await, ["108", "109"]);
    backlog.update(REPUBLISH, "status = 'published'").await;
    backlog.outbox.complete(&Token::new("relay", 1), &["108", "109"]).await.unwrap();
    assert_eq!([backlog.publish().await, backlog.publish().await], [["100", "101"], ["102", "103"]]);
    backlog.database.remove().await;
}

#[tokio::test]
async fn republished_events_keep_their_order() {
    let backlog = Backlog::until(LONG).await;
    backlog.update(REPUBLISH, "sequence IN (100, 107)").await;
    assert_eq!(backlog.publish().await, ["100", "107"]);
    backlog.database.remove().await;
}

#[tokio::test]
async fn late_commit_is_claimed_even_if_the_backlog_is_blocked() {
    let backlog = Backlog::until(LONG).await;
    backlog.update(FAIL, "sequence = 108").await;
    backlog.append(7..8).await;
    assert_eq!(backlog.publish().await, ["7"]);
    backlog.database.remove().await;
}

#[tokio::test]
async fn failed_republication_blocks_the_events_written_after_it() {
    let backlog = Backlog::until(109).await;
    backlog.update(FAIL, "sequence = 100").await;
    backlog.append(109..120).await;
    let published = [backlog.publish().await, backlog.publish().await].concat();
    assert!(published.iter().all(|id| id == "108"), "{published:?}");
    backlog.database.remove().await;
}

#[tokio::test]
async fn newer_events_fill_the_claim_that_ends_the_backlog() {
    let backlog = Backlog::until(109).await;
    backlog.append(109..120).await;
    assert_eq!([backlog.publish().await, backlog.publish().await], [["108", "109"], ["110", "111"]]);
    backlog.database.remove().await;
}

#[tokio::test]
async fn events_of_a_late_commit_keep_their_order() {
    // The second event is a head, or follows one.
    for second in ["108", "109"] {
        let database = Database::postgres().await;
        let backlog = Backlog { outbox: database.store.outbox(), database };
        let store = &backlog.database.store;
        backlog.append(100..LONG).await;
        store.execute(&format!("DELETE FROM {{s}}.outbox_events WHERE sequence = {second}")).await;
        let insert = format!(
            "INSERT INTO {}.outbox_events (event_id, destination, aggregate_id, sequence) \
             VALUES (7, 'orders', 'a', 7), ({second}, 'orders', 'a', {second})",
            store.schema().await.unwrap()
        );
        let mut late = store.pool().begin().await.unwrap();
        sqlx::raw_sql(sqlx::AssertSqlSafe(insert)).execute(&mut *late).await.unwrap();
        for _ in 0..4 {
            assert_eq!(backlog.publish().await.len(), 2);
        }
        late.commit().await.unwrap();
        let mut published = [backlog.publish().await, backlog.publish().await].concat();
        published.retain(|id| id == "7" || id == second);
        assert_eq!(published, ["7", second]);
        backlog.database.remove().await;
    }
}
