use aftercommit_core::{Broker as _, Destination, Message, Outgoing, PublishError, Subscription};
use async_trait::async_trait;
use futures_util::future::{join, join_all};
use sqlx::AssertSqlSafe;
use sqlx::sqlite::SqliteConnection;

use super::*;
use crate::SqlQueue;
use crate::error::{FileFault, publish_error};

/// Simulates a full disk with a page limit, which lasts until the connection closes.
struct TooMuch;

#[async_trait]
impl Write for TooMuch {
    type Answer = ();

    async fn run(&self, conn: &mut SqliteConnection) -> Result<(), sqlx::Error> {
        let pages: i64 = sqlx::query_scalar("PRAGMA page_count").fetch_one(&mut *conn).await?;
        let most = AssertSqlSafe(format!("PRAGMA max_page_count = {}", pages + 5));
        sqlx::raw_sql(most).execute(&mut *conn).await?;
        sqlx::raw_sql("CREATE TABLE large AS SELECT zeroblob(1000000) AS blob").execute(conn).await.map(drop)
    }
}

/// The other writes in the same transaction still succeed.
#[tokio::test]
async fn a_full_disk_is_said_and_costs_the_one_that_finds_no_room() {
    let folder = tempfile::tempdir().unwrap();
    let queue = SqlQueue::connect(Config::at(folder.path().join("queue.db")).unwrap()).await.unwrap();
    queue.declare(&Subscription::new("billing", "orders").unwrap()).await.unwrap();
    let publisher = queue.publisher().await.unwrap();
    let to = Destination::new("").with_routing_key("orders");
    let publishes = (0..9).map(|_| publisher.publish(Outgoing::new(to.clone(), Message::new("x"))));
    let (full, answers) = join(queue.file().write(TooMuch), join_all(publishes)).await;
    for answer in answers {
        answer.unwrap();
    }
    assert_eq!(queue.depth("orders").await.unwrap().total(), 9);
    let full = full.unwrap_err();
    assert_eq!(full.fault, FileFault::Full);
    let error = publish_error(to, full);
    assert!(matches!(error, PublishError::Unknown { .. }) && error.is_retryable(), "{error:?}");
    let text = error.to_string();
    assert!(text.contains("queue.db") && text.contains("disk is full; free some space"), "{text}");
}
