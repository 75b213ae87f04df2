//! An application's transactions under the store's write lock.

use std::time::{Duration, SystemTime};

use aftercommit_core::Fault;
use aftercommit_inbox::InboxStore as _;
use aftercommit_inbox::driver::Session as _;
use aftercommit_sql::{SqliteInbox, SqliteInboxOptions};
use sqlx::sqlite::SqlitePoolOptions;
use tempfile::TempDir;

use crate::producer_store::{claim, event, publish_ids};
use crate::sandbox::sqlite::durable;

const MINUTE: Duration = Duration::from_secs(60);

async fn open(connections: u32, busy_timeout: Duration) -> (TempDir, SqliteInbox) {
    let folder = tempfile::tempdir().unwrap();
    let file = durable(&folder.path().join("shop.db")).create_if_missing(true);
    let pool = SqlitePoolOptions::new().max_connections(connections).connect_lazy_with(file);
    let store = SqliteInbox::with_options(pool, SqliteInboxOptions::default().busy_timeout(busy_timeout));
    store.migrate().await.unwrap();
    (folder, store)
}

#[tokio::test]
async fn only_commit_keeps_the_writes() {
    let (_folder, store) = open(4, MINUTE).await;
    let outbox = store.outbox();
    let append = async |id| {
        let mut tx = outbox.begin().await.unwrap();
        outbox.append(&mut tx, &[event(id)]).await.unwrap();
        tx
    };
    drop(append("dropped").await);
    append("rolled back").await.rollback().await.unwrap();
    append("committed").await.commit().await.unwrap();
    assert_eq!(publish_ids(&outbox, 10).await, ["committed"]);
}

#[tokio::test]
async fn waiting_transactions_leave_the_pool_to_readers_and_pass_a_busy_consumer() {
    let (_folder, store) = open(3, MINUTE).await;
    let mut session = store.open().await.unwrap();
    session.begin().await.unwrap();
    let writers = Vec::from_iter(
        (0..20)
            .map(|_| store.clone())
            .map(|store| tokio::spawn(async move { store.begin().await?.commit().await })),
    );
    tokio::task::yield_now().await;
    sqlx::query("SELECT 1").execute(store.pool()).await.unwrap();
    while !writers.iter().all(tokio::task::JoinHandle::is_finished) {
        session.rollback().await.unwrap();
        session.begin().await.unwrap();
    }
    for writer in writers {
        writer.await.unwrap().unwrap();
    }
}

#[tokio::test]
async fn begin_yields_the_lock_to_the_holder_of_the_last_connection() {
    let (_folder, store) = open(1, MINUTE).await;
    let mut session = store.open().await.unwrap();
    let holder = async move {
        session.begin().await.unwrap();
        session.rollback().await.unwrap();
    };
    let (tx, ()) = tokio::join!(biased; store.begin(), holder);
    tx.unwrap().commit().await.unwrap();
}

#[tokio::test]
async fn begin_inside_a_handlers_transaction_fails_and_names_the_fix() {
    let (_folder, store) = open(4, Duration::from_millis(20)).await;
    let mut session = store.open().await.unwrap();
    session.begin().await.unwrap();
    let error = store.begin().await.unwrap_err();
    assert!(error.fault() == Fault::Conflict && error.to_string().contains("inside a handler"), "{error}");
    // A rerun would wait again, so the handler spends an attempt.
    assert_eq!(store.classify(&error), None);
    session.rollback().await.unwrap();
    store.begin().await.unwrap().commit().await.unwrap();
}

#[tokio::test]
async fn schedule_waits_for_another_writer_in_a_deferred_transaction() {
    let (_folder, store) = open(4, MINUTE).await;
    let (outbox, events) = (store.outbox(), [event("reminder")]);
    let (other, mut tx) = (store.begin().await.unwrap(), store.pool().begin().await.unwrap());
    let mut scheduling = Box::pin(outbox.schedule(&mut tx, &events, SystemTime::UNIX_EPOCH));
    tokio::time::timeout(Duration::from_millis(200), &mut scheduling).await.unwrap_err();
    other.commit().await.unwrap();
    scheduling.await.unwrap();
    tx.commit().await.unwrap();
    assert_eq!(publish_ids(&outbox, 10).await, ["reminder"]);
}

#[tokio::test]
async fn commit_to_a_deleted_file_is_not_reported_as_a_success() {
    let (folder, store) = open(4, MINUTE).await;
    let tx = store.begin().await.unwrap();
    folder.close().unwrap();
    assert_eq!(tx.commit().await.unwrap_err().fault(), Fault::Unknown);
}

#[tokio::test]
async fn claim_with_nothing_due_needs_no_write_lock() {
    let (_folder, store) = open(4, Duration::from_millis(100)).await;
    let (outbox, mut tx) = (store.outbox(), store.pool().begin().await.unwrap());
    outbox.append(&mut tx, &[event("a")]).await.unwrap();
    assert_eq!(claim(&outbox, 10).await, [""; 0]);
    tx.commit().await.unwrap();
    assert_eq!(claim(&outbox, 10).await, ["a"]);
}
