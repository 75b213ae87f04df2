//! Damaged, truncated and foreign files: the error names the path and the fix, and a restored file's messages are
//! delivered.

use std::fs;
use std::time::Duration;

use aftercommit_core::{BrokerError, Message, PublishError};
use aftercommit_sqlqueue::{Config, SqlQueue};
use sqlx::sqlite::SqliteConnectOptions;
use sqlx::{ConnectOptions as _, Connection as _};
use test_support::broker::until_down;

use crate::support::{Fixture, ack, body, take_one, until_up};

const MESSAGES: usize = 50;

/// With this many messages in the main file and an empty WAL.
async fn filled() -> Fixture {
    let fixture = Fixture::new().await;
    for number in 0..MESSAGES {
        fixture.publish(Message::new(format!("{number:0>500}"))).await.unwrap();
    }
    fixture.execute("PRAGMA wal_checkpoint(TRUNCATE)").await;
    fixture
}

/// Replaces the file with these bytes, as restoring a backup does.
fn replace(fixture: &Fixture, bytes: &[u8]) {
    let copy = fixture.folder.path().join("copy");
    fs::write(&copy, bytes).unwrap();
    for log in ["queue.db-wal", "queue.db-shm"] {
        drop(fs::remove_file(fixture.folder.path().join(log)));
    }
    fs::rename(copy, fixture.path()).unwrap();
}

async fn assert_reported_until_restored(damage: impl FnOnce(&mut Vec<u8>)) {
    let fixture = filled().await;
    let mut source = fixture.source().await;
    let health = source.health();
    let backup = fs::read(fixture.path()).unwrap();
    let mut bytes = backup.clone();
    damage(&mut bytes);
    replace(&fixture, &bytes);
    let assert_reported = |text: &str| {
        assert!(text.contains("queue.db") && text.contains("damaged") && text.contains("restore"), "{text}");
    };
    tokio::select! {
        batch = source.recv(1) => panic!("unexpected delivery: {batch:?}"),
        () = until_down(&health) => {}
    }
    assert_reported(&health.reason().unwrap());
    let error = fixture.publish(Message::new("new")).await.unwrap_err();
    assert!(matches!(error, PublishError::Unknown { .. }), "{error:?}");
    assert_reported(&error.to_string());
    replace(&fixture, &backup);
    for number in 0..MESSAGES {
        let delivery = take_one(&mut source).await;
        assert_eq!(body(&delivery), format!("{number:0>500}").as_bytes());
        ack(delivery).await.unwrap();
    }
    until_up(&health).await;
    fixture.send(&["next"]).await;
}

#[tokio::test]
async fn corrupt_header_is_reported_until_restored() {
    assert_reported_until_restored(|bytes| bytes[..100].fill(0xa5)).await;
}

#[tokio::test]
async fn truncated_file_is_reported_until_restored() {
    assert_reported_until_restored(|bytes| bytes.truncate(bytes.len() / 3)).await;
}

/// All pages but the first, which holds the schema.
#[tokio::test]
async fn overwritten_pages_are_reported_until_restored() {
    assert_reported_until_restored(|bytes| bytes[4096..].fill(0xa5)).await;
}

#[tokio::test]
async fn foreign_tables_are_refused_and_left_alone() {
    for schema in [
        "CREATE TABLE aftercommit_queue_versions (name TEXT)",
        "CREATE TABLE aftercommit_queue_messages (id INTEGER PRIMARY KEY, body TEXT)",
    ] {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("queue.db");
        let mut external =
            SqliteConnectOptions::new().filename(&path).create_if_missing(true).connect().await.unwrap();
        sqlx::raw_sql(schema).execute(&mut external).await.unwrap();
        let error = SqlQueue::connect(Config::at(&path).unwrap()).await.unwrap_err();
        assert!(matches!(error, BrokerError::Topology { .. }) && !error.is_retryable(), "{error:?}");
        let text = error.to_string();
        assert!(text.contains("queue.db") && text.contains("file of its own"), "{text}");
        let tables: Vec<String> =
            sqlx::query_scalar("SELECT sql FROM sqlite_schema").fetch_all(&mut external).await.unwrap();
        assert_eq!(tables, [schema]);
    }
}

#[tokio::test]
async fn missing_table_is_reported_until_restored() {
    let fixture = Fixture::new().await;
    fixture.send(&["1"]).await;
    let mut source = fixture.source().await;
    let health = source.health();
    fixture.execute("ALTER TABLE aftercommit_queue_contents RENAME TO gone").await;
    tokio::select! {
        batch = source.recv(1) => panic!("unexpected delivery: {batch:?}"),
        () = until_down(&health) => {}
    }
    let reason = health.reason().unwrap();
    assert!(reason.contains("queue.db") && reason.contains("tables"), "{reason}");
    let error = fixture.publish(Message::new("2")).await.unwrap_err();
    assert!(matches!(error, PublishError::Unknown { .. }), "{error:?}");
    fixture.execute("ALTER TABLE gone RENAME TO aftercommit_queue_contents").await;
    assert_eq!(body(&take_one(&mut source).await), b"1");
    assert_eq!(fixture.total().await, 1);
}

#[tokio::test]
async fn connect_fails_while_the_file_stays_locked() {
    let fixture = Fixture::new().await;
    let path = fixture.folder.path().join("new.db");
    let mut holder =
        SqliteConnectOptions::new().filename(&path).create_if_missing(true).connect().await.unwrap();
    sqlx::raw_sql("BEGIN EXCLUSIVE").execute(&mut holder).await.unwrap();
    let config = || Config::at(&path).unwrap().with_busy_timeout(Duration::from_millis(200)).unwrap();
    let error = SqlQueue::connect(config()).await.unwrap_err();
    assert!(error.is_retryable(), "{error:?}");
    let text = error.to_string();
    assert!(
        text.contains("new.db") && text.contains("write lock") && text.contains("end the transaction"),
        "{text}"
    );
    holder.close().await.unwrap();
    SqlQueue::connect(config()).await.unwrap();
}
