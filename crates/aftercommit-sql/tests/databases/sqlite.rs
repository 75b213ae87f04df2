//! SQLite behaviour that the store suite does not cover.

use std::path::Path;
use std::time::{Duration, Instant};

use aftercommit_conformance::driver::store::{Act, StoreSandbox};
use aftercommit_core::{Fault, MessageId};
use aftercommit_inbox::driver::Session;
use aftercommit_inbox::{Deduplicator, InboxStore};
use aftercommit_outbox::admin::{OutboxFilter, Status};
use aftercommit_outbox::driver::{ClaimRequest, Claimed, Token};
use aftercommit_outbox::{Orders, OutboxAdmin as _, OutboxStore as _};
use aftercommit_sql::driver::SqliteSession;
use aftercommit_sql::{SqliteInbox, SqliteInboxOptions};
use sqlx::ConnectOptions as _;
use sqlx::migrate::Migrator;
use sqlx::sqlite::SqliteConnectOptions;

use crate::database::billing;
use crate::sandbox::sqlite::{Sandbox, durable, store_at};

async fn claim(session: &mut SqliteSession, text: &str) -> MessageId {
    let id = MessageId::new(text).unwrap();
    assert_eq!(session.claim(&billing(), &[&id]).await.unwrap(), [true]);
    id
}

async fn finish(session: &mut SqliteSession, id: &MessageId) {
    session.prove(&billing(), &[id]).await.unwrap();
    session.commit().await.unwrap();
}

async fn new_sandbox() -> Sandbox {
    Sandbox::new(&std::env::temp_dir()).await.unwrap()
}

async fn opened(file: &Path) -> SqliteInbox {
    let store = SqliteInbox::open(file, SqliteInboxOptions::default()).await.unwrap();
    store.migrate().await.unwrap();
    store
}

#[tokio::test]
async fn default_pool_serves_queries_while_six_consumers_hold_sessions() {
    let sandbox = new_sandbox().await;
    let store = opened(&sandbox.file()).await;
    let mut sessions = Vec::new();
    for _ in 0..6 {
        sessions.push(store.open().await.unwrap());
    }
    assert!(store.is_empty_for(&billing()).await.unwrap());
}

#[tokio::test]
async fn default_options_pass_the_check_and_an_invalid_path_is_reported() {
    let sandbox = new_sandbox().await;
    let store = opened(&sandbox.file()).await;
    store.check().await.unwrap();
    let missing =
        SqliteInbox::open(sandbox.file().join("missing"), SqliteInboxOptions::default()).await.unwrap_err();
    assert_eq!(missing.fault(), Fault::Unavailable);
    assert!(missing.to_string().contains("cannot be opened"), "{missing}");
}

/// With no busy timeout, only the in-process write lock serialises the writers.
#[tokio::test(flavor = "multi_thread")]
async fn writers_of_one_process_are_serialized_across_pools() {
    let sandbox = new_sandbox().await;
    // Kept open, because closing the last connection briefly locks the whole file.
    let _open = opened(&sandbox.file()).await;
    let mut sessions = Vec::new();
    for _ in 0..4 {
        let options = durable(&sandbox.file()).busy_timeout(Duration::ZERO);
        sessions.push(store_at(options, 2).open().await.unwrap());
    }
    let lane = async |lane: usize, mut session: SqliteSession| {
        for number in 0..25 {
            session.begin().await.unwrap();
            let id = claim(&mut session, &format!("{lane}-{number}")).await;
            sandbox.act(session.connection(), Act::Effect(id.as_str())).await.unwrap();
            finish(&mut session, &id).await;
            session.record_failure(&billing(), &id, "x").await.unwrap();
        }
    };
    let mut session = || sessions.pop().unwrap();
    tokio::join!(lane(0, session()), lane(1, session()), lane(2, session()), lane(3, session()));
    assert_eq!(sandbox.effects().await.unwrap().len(), 100);
}

/// The application left a connection inside a transaction. That must not count as a failed attempt.
#[tokio::test]
async fn connection_left_in_a_transaction_is_not_used() {
    let sandbox = new_sandbox().await;
    let store = store_at(durable(&sandbox.file()), 1);
    store.migrate().await.unwrap();
    let mut left = store.pool().acquire().await.unwrap();
    sqlx::raw_sql("BEGIN; INSERT INTO effects (value) VALUES ('left')").execute(&mut *left).await.unwrap();
    drop(left);
    let mut session = store.open().await.unwrap();
    assert_eq!(session.begin().await.unwrap_err().fault(), Fault::Unavailable);
    session.discard();
    let mut session = store.open().await.unwrap();
    session.begin().await.unwrap();
    let id = claim(&mut session, "1").await;
    finish(&mut session, &id).await;
    assert_eq!(sandbox.effects().await.unwrap(), [""; 0]);
}

/// A transaction that starts with a read already holds the write lock, so its reads stay valid.
#[tokio::test]
async fn begin_takes_the_write_lock() {
    let sandbox = new_sandbox().await;
    let mut session = opened(&sandbox.file()).await.open().await.unwrap();
    let mut other = durable(&sandbox.file()).busy_timeout(Duration::ZERO).connect().await.unwrap();
    session.begin().await.unwrap();
    let write = "INSERT INTO effects (value) VALUES ('other')";
    let refused = sqlx::raw_sql(write).execute(&mut other).await.unwrap_err();
    assert_eq!(refused.as_database_error().and_then(|error| error.code()).as_deref(), Some("5"), "{refused}");
    let read = "SELECT count(*) FROM effects";
    let found: i64 = sqlx::query_scalar(read).fetch_one(session.connection()).await.unwrap();
    assert_eq!(found, 0);
    let id = claim(&mut session, "1").await;
    finish(&mut session, &id).await;
    sqlx::raw_sql(write).execute(&mut other).await.unwrap();
}

#[tokio::test]
async fn deduplicator_commits_while_a_consumer_holds_the_write_lock_continuously() {
    let sandbox = new_sandbox().await;
    let options = SqliteInboxOptions::default().busy_timeout(Duration::ZERO);
    let store = SqliteInbox::open(sandbox.file(), options).await.unwrap();
    store.migrate().await.unwrap();
    let checkout = Deduplicator::builder(store.clone(), "checkout").start().await.unwrap();
    let mut session = store.open().await.unwrap();
    session.begin().await.unwrap();

    let write = "INSERT INTO effects (value) VALUES ('order')";
    let refused = sqlx::query(write).execute(store.pool()).await.unwrap_err();
    assert_eq!(store.classify(&refused), Some(Fault::Conflict), "{refused}");

    let done = std::cell::Cell::new(false);
    let produce = async {
        let written = checkout
            .once("order-1", async |db| Ok(sqlx::query(write).execute(db).await?.rows_affected()))
            .await;
        done.set(true);
        written
    };
    // Without a busy timeout, `begin` would fail if the deduplicator took the lock outside the queue.
    let consume = async {
        for number in (0..u32::MAX).take_while(|_| !done.get()) {
            let id = claim(&mut session, &number.to_string()).await;
            finish(&mut session, &id).await;
            session.begin().await.unwrap();
        }
        session.rollback().await.unwrap();
    };
    let (written, ()) = tokio::join!(produce, consume);
    assert_eq!(written.unwrap(), Some(1));
}

/// A connection outside the store stands in for another process.
#[tokio::test(flavor = "multi_thread")]
async fn lock_of_another_process_is_a_conflict_after_the_busy_timeout() {
    let sandbox = new_sandbox().await;
    opened(&sandbox.file()).await;
    let mut other = sandbox.observe().await.unwrap();
    sqlx::raw_sql("BEGIN IMMEDIATE").execute(&mut other).await.unwrap();
    let options = SqliteInboxOptions::default().busy_timeout(Duration::from_millis(200));
    let store = SqliteInbox::open(sandbox.file(), options).await.unwrap();
    let mut session = store.open().await.unwrap();
    let start = Instant::now();
    assert_eq!(session.begin().await.unwrap_err().fault(), Fault::Conflict);
    assert!(start.elapsed() >= Duration::from_millis(190), "begin did not wait for the busy timeout");
    session.rollback().await.unwrap();
    let counted = session.record_failure(&billing(), &MessageId::new("1").unwrap(), "x").await.unwrap_err();
    assert_eq!(counted.fault(), Fault::Conflict);
    // The session stays usable, and gets the lock once the other connection releases it.
    sqlx::raw_sql("COMMIT").execute(&mut other).await.unwrap();
    session.begin().await.unwrap();
    let id = claim(&mut session, "1").await;
    finish(&mut session, &id).await;
}

#[tokio::test]
async fn full_disk_and_read_only_file_are_reported_as_store_faults() {
    let sandbox = new_sandbox().await;
    let store = opened(&sandbox.file()).await;
    let mut session = store.open().await.unwrap();
    session.begin().await.unwrap();
    claim(&mut session, "1").await;
    sqlx::raw_sql("PRAGMA max_page_count = 1").execute(session.connection()).await.unwrap();
    let grow = "INSERT INTO effects (value) VALUES (hex(zeroblob(1000000)))";
    let full = sqlx::raw_sql(grow).execute(session.connection()).await.unwrap_err();
    assert_eq!(store.classify(&full), Some(Fault::Full), "{full}");
    session.discard();

    let read_only = store_at(durable(&sandbox.file()).read_only(true), 2);
    let refused = read_only.check().await.unwrap_err();
    assert_eq!(refused.fault(), Fault::Unavailable);
    assert!(refused.to_string().contains("read-only"), "{refused}");
}

#[tokio::test(flavor = "multi_thread")]
async fn migrations_do_not_affect_the_applications_migrations() {
    let sandbox = new_sandbox().await;
    let folder = tempfile::tempdir().unwrap();
    std::fs::write(folder.path().join("0001_orders.sql"), "CREATE TABLE orders (id INTEGER PRIMARY KEY);")
        .unwrap();
    let application = Migrator::new(folder.path()).await.unwrap();
    let store = store_at(durable(&sandbox.file()), 4);
    for _ in 0..2 {
        store.migrate().await.unwrap();
        application.run(store.pool()).await.unwrap();
    }
    store.check().await.unwrap();
    let versions: Vec<i64> =
        sqlx::query_scalar("SELECT version FROM _sqlx_migrations").fetch_all(store.pool()).await.unwrap();
    assert_eq!(versions, [1]);
}

/// A session's hooks must not affect the application's connections.
#[tokio::test]
async fn application_transactions_commit_after_a_session_ends() {
    let sandbox = new_sandbox().await;
    let store = store_at(durable(&sandbox.file()), 1);
    store.migrate().await.unwrap();
    let mut session = store.open().await.unwrap();
    session.begin().await.unwrap();
    let id = claim(&mut session, "1").await;
    finish(&mut session, &id).await;
    drop(session);
    let mut transaction = store.pool().begin().await.unwrap();
    sqlx::raw_sql("INSERT INTO effects (value) VALUES ('own')").execute(&mut *transaction).await.unwrap();
    transaction.commit().await.unwrap();
    assert_eq!(sandbox.effects().await.unwrap(), ["own"]);
}

#[tokio::test]
async fn in_memory_database_is_refused_unless_unsafe_commits_are_allowed() {
    let memory = SqliteConnectOptions::new().filename(":memory:");
    let pool = sqlx::sqlite::SqlitePoolOptions::new().max_connections(1).connect_with(memory).await.unwrap();
    let refused = SqliteInbox::new(pool.clone());
    refused.migrate().await.unwrap();
    assert_eq!(refused.check().await.unwrap_err().fault(), Fault::Unsafe);
    let allowed = SqliteInboxOptions::default().allow_unsafe_commit(true);
    SqliteInbox::with_options(pool.clone(), allowed).check().await.unwrap();
    for (name, is_accepted) in [("synchronous", false), ("in_memory", true)] {
        let allowed = SqliteInboxOptions::default().allow_unsafe_setting(name).unwrap();
        assert_eq!(SqliteInbox::with_options(pool.clone(), allowed).check().await.is_ok(), is_accepted);
    }
}

async fn claimed(store: &SqliteInbox, rows: &'static str) -> Vec<Claimed> {
    sqlx::raw_sql(rows).execute(store.pool()).await.unwrap();
    let (token, orders) = (Token::new("relay", 1), Orders::default());
    store.outbox().claim(&token, Duration::from_secs(60), &ClaimRequest::new(10, &orders)).await.unwrap()
}

/// Some programs write Latin-1, and SQLite stores those bytes.
#[tokio::test]
async fn event_with_a_non_utf8_key_fails_without_blocking_other_aggregates() {
    let sandbox = new_sandbox().await;
    let store = opened(&sandbox.file()).await;
    let rows = "INSERT INTO outbox_events (event_id, destination, aggregate_id, sequence) VALUES \
        (CAST(x'636166e9' AS TEXT), 'orders', 'a', 1), ('a2', 'orders', 'a', 2), ('b1', 'orders', 'b', 1); \
        INSERT INTO outbox_events (event_id, destination) VALUES ('odd', CAST(x'ff' AS TEXT))";
    let events = claimed(&store, rows).await;
    assert_eq!(events.iter().map(|event| &*event.id).collect::<Vec<_>>(), ["b1"]);
    let mut filter = OutboxFilter::default();
    filter.status = Some(Status::Failed);
    let failed = store.outbox().list(&filter, 10).await.unwrap();
    assert_eq!(failed.len(), 2);
    assert!(failed.iter().all(|event| event.last_error.as_ref().unwrap().contains("UTF-8")), "{failed:?}");
    assert_eq!(store.outbox().stats(&OutboxFilter::default()).await.unwrap().len(), 4);
}

#[tokio::test]
async fn sqlite_timestamps_and_null_headers_of_other_programs_are_decoded() {
    let sandbox = new_sandbox().await;
    let store = opened(&sandbox.file()).await;
    let rows = "INSERT INTO outbox_events (destination, occurred_at, headers) \
        VALUES ('orders', datetime('2026-01-02 03:04:05'), 'null')";
    let events = claimed(&store, rows).await;
    let message = &events[0].message;
    assert_eq!(message.occurred_at.unwrap().unix_timestamp(), 1_767_323_045);
    assert!(message.headers.is_empty(), "{:?}", message.headers);
}
