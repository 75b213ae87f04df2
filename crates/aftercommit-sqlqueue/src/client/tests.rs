use aftercommit_core::{Broker as _, Destination, Message, Outgoing, Redelivery, Source, Subscription};
use async_trait::async_trait;
use futures_util::FutureExt as _;
use futures_util::future::{join, join_all};
use sqlx::AssertSqlSafe;
use sqlx::sqlite::SqliteConnection;

use super::write::Write;
use super::*;
use crate::SqlQueue;
use crate::error::FileFault;

/// Simulates a full disk with a page limit, which lasts until the connection closes.
struct OversizedWrite;

#[async_trait]
impl Write for OversizedWrite {
    type Answer = ();

    async fn run(&self, conn: &mut SqliteConnection) -> Result<(), sqlx::Error> {
        let pages: i64 = sqlx::query_scalar("PRAGMA page_count").fetch_one(&mut *conn).await?;
        let limit = AssertSqlSafe(format!("PRAGMA max_page_count = {}", pages + 5));
        sqlx::raw_sql(limit).execute(&mut *conn).await?;
        sqlx::raw_sql("CREATE TABLE large AS SELECT zeroblob(1000000) AS blob").execute(conn).await.map(drop)
    }
}

/// The other writes in the same transaction still succeed.
#[tokio::test]
async fn full_disk_fails_only_the_write_that_does_not_fit() {
    let folder = tempfile::tempdir().unwrap();
    let queue = SqlQueue::connect(Config::at(folder.path().join("queue.db")).unwrap()).await.unwrap();
    queue.declare(&Subscription::new("billing", "orders").unwrap().failures_at_broker()).await.unwrap();
    let publisher = queue.publisher().await.unwrap();
    let to = Destination::new("").with_routing_key("orders");
    let publishes = (0..9).map(|_| publisher.publish(Outgoing::new(to.clone(), Message::new("x"))));
    let (full, results) = join(queue.file().write(OversizedWrite), join_all(publishes)).await;
    for result in results {
        result.unwrap();
    }
    assert_eq!(queue.depth("orders").await.unwrap().total(), 9);
    let full = full.unwrap_err();
    assert_eq!(full.fault, FileFault::Full);
    let text = full.to_string();
    assert!(text.contains("queue.db") && text.contains("disk is full; free some space"), "{text}");
}

/// Returns the number of live tasks while it runs.
struct CountTasks;

#[async_trait]
impl Write for CountTasks {
    type Answer = usize;

    async fn run(&self, _: &mut SqliteConnection) -> Result<usize, sqlx::Error> {
        Ok(tokio::runtime::Handle::current().metrics().num_alive_tasks())
    }
}

#[tokio::test]
async fn concurrent_writes_share_one_task() {
    let folder = tempfile::tempdir().unwrap();
    let file = File::open(&Config::at(folder.path().join("queue.db")).unwrap()).await.unwrap();
    let counts = join_all((0..1000).map(|_| file.write(CountTasks))).await;
    assert_eq!(counts.into_iter().map(Result::unwrap).max(), Some(1));
}

#[test]
fn writes_continue_after_the_runtime_of_the_writer_shuts_down() {
    let runtime = || tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
    let (first, second, folder) = (runtime(), runtime(), tempfile::tempdir().unwrap());
    let file = second.block_on(File::open(&Config::at(folder.path().join("queue.db")).unwrap())).unwrap();
    let mut abandoned = Box::pin(file.write(CountTasks));
    first.block_on(async { assert!(abandoned.as_mut().now_or_never().is_none()) });
    drop(first);
    assert_eq!(abandoned.now_or_never().unwrap().unwrap_err().fault, FileFault::Interrupted);
    second.block_on(file.write(CountTasks)).unwrap();
}

async fn take(source: &mut Box<dyn Source>) -> aftercommit_core::Delivery {
    source.recv(1).await.unwrap().into_iter().next().unwrap()
}

/// Covers each operation that can make a message visible.
#[tokio::test]
async fn operations_that_make_a_message_visible_signal_a_change() {
    let folder = tempfile::tempdir().unwrap();
    let queue = SqlQueue::connect(Config::at(folder.path().join("queue.db")).unwrap()).await.unwrap();
    let mut changes = queue.file().changes();
    let mut changed = |what: &str| {
        assert!(changes.has_changed().unwrap(), "{what} signalled no change");
        changes.mark_unchanged();
    };
    let subscription = Subscription::new("billing", "orders").unwrap().failures_at_broker();
    queue.declare(&subscription).await.unwrap();
    changed("a declaration");
    let to = Destination::new("").with_routing_key("orders");
    queue.publisher().await.unwrap().publish(Outgoing::new(to, Message::new("x"))).await.unwrap();
    changed("a publish");
    let mut source = queue.source(&subscription).await.unwrap();
    take(&mut source).await.release(Redelivery::Now).await.unwrap();
    changed("a release");
    let _unsettled = take(&mut source).await;
    source.close().await.unwrap();
    changed("a close");
}
