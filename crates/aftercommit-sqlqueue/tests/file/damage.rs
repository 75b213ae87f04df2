//! Damaged, truncated and foreign files: the error names the path and the fix, and a restored file's messages are
//! delivered.

use std::fs;
use std::time::Duration;

use aftercommit_core::{BrokerError, Message, PublishError};
use aftercommit_sqlqueue::{Config, SqlQueue};
use sqlx::sqlite::SqliteConnectOptions;
use sqlx::{ConnectOptions as _, Connection as _};

use crate::support::{World, ack, body, take, until, until_up};

const MESSAGES: usize = 50;

/// With this many messages in the main file and an empty WAL.
async fn filled() -> World {
    let world = World::new().await;
    for number in 0..MESSAGES {
        world.publish(Message::new(format!("{number:0>500}"))).await.unwrap();
    }
    world.tamper("PRAGMA wal_checkpoint(TRUNCATE)").await;
    world
}

/// Replaces the file with these bytes, as restoring a backup does.
fn replace(world: &World, bytes: &[u8]) {
    let copy = world.folder.path().join("copy");
    fs::write(&copy, bytes).unwrap();
    for log in ["queue.db-wal", "queue.db-shm"] {
        drop(fs::remove_file(world.folder.path().join(log)));
    }
    fs::rename(copy, world.path()).unwrap();
}

async fn damaged_and_restored(damage: impl FnOnce(&mut Vec<u8>)) {
    let world = filled().await;
    let mut source = world.source().await;
    let health = source.health();
    let whole = fs::read(world.path()).unwrap();
    let mut bytes = whole.clone();
    damage(&mut bytes);
    replace(&world, &bytes);
    let assert_reported = |text: &str| {
        assert!(text.contains("queue.db") && text.contains("damaged") && text.contains("restore"), "{text}");
    };
    tokio::select! {
        batch = source.recv(1) => panic!("unexpected delivery: {batch:?}"),
        () = until("the source is down", || !health.is_up()) => {}
    }
    assert_reported(&health.reason().unwrap());
    let error = world.publish(Message::new("new")).await.unwrap_err();
    assert!(matches!(error, PublishError::Unknown { .. }), "{error:?}");
    assert_reported(&error.to_string());
    replace(&world, &whole);
    for number in 0..MESSAGES {
        let delivery = take(&mut source).await;
        assert_eq!(body(&delivery), format!("{number:0>500}").as_bytes());
        ack(delivery).await.unwrap();
    }
    until_up(&health).await;
    world.send(&["next"]).await;
}

#[tokio::test]
async fn a_garbage_header() {
    damaged_and_restored(|bytes| bytes[..100].fill(0xa5)).await;
}

#[tokio::test]
async fn a_file_that_was_cut_off() {
    damaged_and_restored(|bytes| bytes.truncate(bytes.len() / 3)).await;
}

/// All pages but the first, which holds the schema.
#[tokio::test]
async fn overwritten_pages() {
    damaged_and_restored(|bytes| bytes[4096..].fill(0xa5)).await;
}

#[tokio::test]
async fn foreign_tables_are_refused_and_left_alone() {
    for foreign in [
        "CREATE TABLE aftercommit_queue_versions (name TEXT)",
        "CREATE TABLE aftercommit_queue_messages (id INTEGER PRIMARY KEY, body TEXT)",
    ] {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("queue.db");
        let mut theirs =
            SqliteConnectOptions::new().filename(&path).create_if_missing(true).connect().await.unwrap();
        sqlx::raw_sql(foreign).execute(&mut theirs).await.unwrap();
        let error = SqlQueue::connect(Config::at(&path).unwrap()).await.unwrap_err();
        assert!(matches!(error, BrokerError::Topology { .. }) && !error.is_retryable(), "{error:?}");
        let text = error.to_string();
        assert!(text.contains("queue.db") && text.contains("file of its own"), "{text}");
        let tables: Vec<String> =
            sqlx::query_scalar("SELECT sql FROM sqlite_schema").fetch_all(&mut theirs).await.unwrap();
        assert_eq!(tables, [foreign]);
    }
}

#[tokio::test]
async fn tables_that_vanish_are_said_and_come_back() {
    let world = World::new().await;
    world.send(&["1"]).await;
    let mut source = world.source().await;
    let health = source.health();
    world.tamper("ALTER TABLE aftercommit_queue_contents RENAME TO gone").await;
    tokio::select! {
        batch = source.recv(1) => panic!("unexpected delivery: {batch:?}"),
        () = until("the source is down", || !health.is_up()) => {}
    }
    let reason = health.reason().unwrap();
    assert!(reason.contains("queue.db") && reason.contains("tables"), "{reason}");
    let error = world.publish(Message::new("2")).await.unwrap_err();
    assert!(matches!(error, PublishError::Unknown { .. }), "{error:?}");
    world.tamper("ALTER TABLE gone RENAME TO aftercommit_queue_contents").await;
    assert_eq!(body(&take(&mut source).await), b"1");
    assert_eq!(world.total().await, 1);
}

#[tokio::test]
async fn a_file_that_is_locked_for_too_long_cannot_be_opened() {
    let world = World::new().await;
    let path = world.folder.path().join("new.db");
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
