use std::fs;
use std::time::Duration;

use aftercommit_core::{Broker as _, BrokerError, Message, PublishError};
use aftercommit_sqlqueue::{Config, SqlQueue};
use sqlx::sqlite::{SqliteConnectOptions, SqliteJournalMode};
use sqlx::{ConnectOptions as _, Connection as _};
use test_support::broker::until_down_with;
use test_support::until::until_true;
use tokio::time::{Instant, sleep};

use crate::support::{Fixture, TIMEOUT, ack, body, take_one, until_up};

async fn lock(fixture: &Fixture) -> sqlx::sqlite::SqliteConnection {
    let mut holder = fixture.external_connection().await;
    sqlx::raw_sql("BEGIN IMMEDIATE").execute(&mut holder).await.unwrap();
    holder
}

/// Another process's three-second transaction only delays the queue by three seconds.
#[tokio::test]
async fn writes_wait_for_an_external_transaction() {
    // On a busy machine three seconds may become ten.
    let long_timeouts = |config: Config| {
        config.with_busy_timeout(TIMEOUT).and_then(|config| config.with_publish_deadline(TIMEOUT)).unwrap()
    };
    let fixture = Fixture::with(long_timeouts).await;
    fixture.send(&["1"]).await;
    let mut source = fixture.source().await;
    let delivery = take_one(&mut source).await;
    let mut holder = lock(&fixture).await;
    let start = Instant::now();
    let release = async {
        sleep(Duration::from_secs(3)).await;
        sqlx::raw_sql("COMMIT").execute(&mut holder).await.unwrap();
    };
    let (published, settled, ()) = tokio::join!(fixture.publish(Message::new("2")), ack(delivery), release);
    published.unwrap();
    settled.unwrap();
    assert!(start.elapsed() >= Duration::from_secs(3));
    assert_eq!(body(&take_one(&mut source).await), b"2");
}

#[tokio::test]
async fn lock_timeout_is_reported_and_loses_no_message() {
    let fixture = Fixture::with(|config| config.with_busy_timeout(Duration::from_millis(200)).unwrap()).await;
    let mut source = fixture.source().await;
    let health = source.health();
    fixture.send(&["1"]).await;
    let holder = lock(&fixture).await;
    let error = fixture.publish(Message::new("2")).await.unwrap_err();
    assert!(matches!(error, PublishError::Unknown { .. }), "{error:?}");
    let text = error.to_string();
    assert!(text.contains("queue.db") && text.contains("write lock"), "{text}");
    // Reads still succeed.
    assert_eq!(fixture.total().await, 1);
    tokio::select! {
        batch = source.recv(1) => panic!("unexpected delivery: {batch:?}"),
        () = until_true("a source that cannot claim is down", TIMEOUT, || !health.is_up()) => {}
    }
    let reason = health.reason().expect("health should be down");
    assert!(reason.contains("queue.db") && reason.contains("write lock"), "{reason}");
    holder.close().await.unwrap();
    assert_eq!(body(&take_one(&mut source).await), b"1");
    until_up(&health).await;
    assert_eq!(fixture.total().await, 1, "the failed publish should not be stored");
}

/// With no message to claim, a write probe detects it.
#[tokio::test]
async fn source_recovers_when_the_file_is_writable_again() {
    let fixture = Fixture::with(|config| config.with_busy_timeout(Duration::from_millis(100)).unwrap()).await;
    let mut source = fixture.source().await;
    let health = source.health();
    fixture.send(&["1"]).await;
    let delivery = take_one(&mut source).await;
    let holder = lock(&fixture).await;
    until_true("a renewal has failed", TIMEOUT, || !health.is_up()).await;
    holder.close().await.unwrap();
    until_up(&health).await;
    ack(delivery).await.unwrap();
}

#[tokio::test]
async fn connect_error_names_an_invalid_or_unreachable_file() {
    let folder = tempfile::tempdir().unwrap();
    let path = folder.path().join("queue.db");
    fs::write(&path, "this is no database, and long enough to be looked at ".repeat(100)).unwrap();
    let error = SqlQueue::connect(Config::at(&path).unwrap()).await.unwrap_err();
    assert!(matches!(error, BrokerError::Topology { .. }) && !error.is_retryable(), "{error:?}");
    let text = error.to_string();
    assert!(text.contains("queue.db") && text.contains("damaged") && text.contains("restore"), "{text}");

    let error = SqlQueue::connect(Config::at(folder.path().join("nowhere/queue.db")).unwrap()).await;
    let error = error.unwrap_err();
    assert!(matches!(error, BrokerError::Unreachable { .. }), "{error:?}");
    assert!(error.to_string().contains("nowhere/queue.db"), "{error}");
}

/// Swaps the directory for one with a damaged file and back, as a remount would. The WAL must move with the file.
#[tokio::test]
async fn source_reports_a_damaged_file_and_resumes_after_a_restore() {
    let fixture = Fixture::new().await;
    let mut source = fixture.source().await;
    let health = source.health();
    fixture.send(&["kept"]).await;
    let (current, saved) = (fixture.folder.path(), fixture.folder.path().with_extension("good"));
    fs::rename(current, &saved).unwrap();
    fs::create_dir(current).unwrap();
    fs::write(fixture.path(), vec![0xa5; 64 << 10]).unwrap();
    until_down_with(&health, "damaged").await;
    let error = fixture.publish(Message::new("nowhere")).await.unwrap_err();
    assert!(
        matches!(error, PublishError::Unknown { .. }) && error.to_string().contains("damaged"),
        "{error}"
    );
    let error = fixture.queue.check(&fixture.subscription).await.unwrap_err();
    assert!(error.to_string().contains("queue.db"), "{error}");
    fs::remove_dir_all(current).unwrap();
    fs::rename(&saved, current).unwrap();
    until_up(&health).await;
    let delivery = take_one(&mut source).await;
    assert_eq!(body(&delivery), b"kept");
    ack(delivery).await.unwrap();
    fixture.send(&["next"]).await;
}

/// A deleted file can still be written, but no such write may be acknowledged.
#[tokio::test]
async fn publish_to_a_deleted_file_fails() {
    let fixture = Fixture::new().await;
    fixture.send(&["1"]).await;
    let source = fixture.source().await;
    fs::remove_file(fixture.path()).unwrap();
    let error = fixture.publish(Message::new("2")).await.unwrap_err();
    assert!(matches!(error, PublishError::Unknown { .. }) && error.to_string().contains("gone"), "{error}");
    until_down_with(&source.health(), "gone").await;
    assert!(!fixture.path().exists(), "only connect may create the file");
    // A new connection creates an empty file, which all users then share.
    let recreated = SqlQueue::connect(Config::at(fixture.path()).unwrap()).await.unwrap();
    recreated.declare(&fixture.subscription).await.unwrap();
    fixture.send(&["3"]).await;
    assert_eq!(fixture.total().await, 1);
    until_up(&source.health()).await;
}

/// SQLite deletes the WAL by name when a file's last connection closes, unless the file was moved. We rely on that
/// exception, because the WAL at that path may belong to a new file.
#[tokio::test]
async fn close_keeps_the_wal_of_a_replacement_file() {
    let fixture = Fixture::new().await;
    fixture.send(&["1"]).await;
    let source = fixture.source().await;
    for name in ["queue.db", "queue.db-wal", "queue.db-shm"] {
        fs::remove_file(fixture.folder.path().join(name)).unwrap();
    }
    let new = SqliteConnectOptions::new().filename(fixture.path()).create_if_missing(true);
    let mut new = new.journal_mode(SqliteJournalMode::Wal).connect().await.unwrap();
    sqlx::raw_sql("CREATE TABLE theirs (id INTEGER); INSERT INTO theirs VALUES (7)")
        .execute(&mut new)
        .await
        .unwrap();
    until_down_with(&source.health(), "no queue tables").await;
    fixture.publish(Message::new("2")).await.unwrap_err();
    let broker = fixture.queue;
    drop((source, fixture.publisher, broker));
    let mut other = SqliteConnectOptions::new().filename(fixture.folder.path().join("queue.db"));
    other = other.journal_mode(SqliteJournalMode::Wal);
    let found: i64 = sqlx::query_scalar("SELECT id FROM theirs")
        .fetch_one(&mut other.connect().await.unwrap())
        .await
        .unwrap();
    assert_eq!(found, 7);
}

#[tokio::test(flavor = "multi_thread")]
async fn concurrent_connects_create_one_file() {
    let folder = tempfile::tempdir().unwrap();
    let path = folder.path().join("queue.db");
    let one = || SqlQueue::connect(Config::at(&path).unwrap().with_busy_timeout(TIMEOUT).unwrap());
    let results = futures_util::future::join_all((0..16).map(|_| one())).await;
    for queue in results {
        queue.unwrap();
    }
}
