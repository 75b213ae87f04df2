//! Faults of an SQLite file. Each error names the file and the fix, and no data is lost.

use std::fs;
use std::path::PathBuf;
use std::time::{Duration, Instant};

use aftercommit_core::{Fault, MessageId, StoreError};
use aftercommit_inbox::InboxStore as _;
use aftercommit_inbox::driver::Session as _;
use aftercommit_sql::{SqliteInbox, SqliteInboxOptions};
use sqlx::sqlite::{SqliteConnectOptions, SqliteConnection};
use sqlx::{AssertSqlSafe, ConnectOptions as _, Connection as _};
use tempfile::TempDir;

use crate::database::billing;

struct Fixture {
    folder: TempDir,
}

impl Fixture {
    /// A migrated file, closed and with its WAL removed.
    async fn new() -> Self {
        let fixture = Self::empty();
        let store = fixture.open().await.unwrap();
        store.migrate().await.unwrap();
        let ids: Vec<_> = (0..200).map(|id| MessageId::new(format!("{id:0>200}")).unwrap()).collect();
        handle_all(&store, &ids.iter().collect::<Vec<_>>()).await.unwrap();
        store.pool().close().await;
        // Sessions close their connections in the background, and if two close at once neither may remove the WAL.
        let end = Instant::now() + Duration::from_secs(60);
        while fixture.folder.path().join("inbox.db-wal").exists() {
            assert!(Instant::now() < end, "the file is still open");
            fixture.run("PRAGMA wal_checkpoint(TRUNCATE)").await;
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
        fixture
    }

    fn empty() -> Self {
        Self { folder: tempfile::tempdir().unwrap() }
    }

    fn file(&self) -> PathBuf {
        self.folder.path().join("inbox.db")
    }

    async fn open(&self) -> Result<SqliteInbox, StoreError> {
        let options = SqliteInboxOptions::default().busy_timeout(Duration::from_millis(100));
        SqliteInbox::open(self.file(), options).await
    }

    async fn connect(&self) -> SqliteConnection {
        SqliteConnectOptions::new().filename(self.file()).create_if_missing(true).connect().await.unwrap()
    }

    async fn run(&self, sql: &str) {
        let mut other = self.connect().await;
        sqlx::raw_sql(AssertSqlSafe(sql.to_owned())).execute(&mut other).await.unwrap();
        other.close().await.unwrap();
    }

    /// The error of a normal startup: open, migrate and check.
    async fn startup_error(&self) -> StoreError {
        let started = async {
            let store = self.open().await?;
            store.migrate().await?;
            store.check().await
        };
        started.await.expect_err("startup succeeded")
    }

    /// The errors of a startup without migration, and then of one call of each kind.
    async fn errors(&self) -> Vec<StoreError> {
        let store = match self.open().await {
            Ok(store) => store,
            Err(error) => return vec![error],
        };
        let mut found = Vec::new();
        found.extend(store.check().await.err());
        found.extend(handle(&store, "new").await.err());
        let mut session = store.open().await.unwrap();
        found.extend(session.record_failure(&billing(), &MessageId::new("new").unwrap(), "x").await.err());
        found
    }
}

async fn handle(store: &SqliteInbox, id: &str) -> Result<bool, StoreError> {
    Ok(handle_all(store, &[&MessageId::new(id).unwrap()]).await? == 1)
}

/// Returns how many were new.
async fn handle_all(store: &SqliteInbox, ids: &[&MessageId]) -> Result<usize, StoreError> {
    let mut session = store.open().await?;
    session.begin().await?;
    let is_new = session.claim(&billing(), ids).await?;
    let claims: Vec<_> = ids.iter().zip(is_new).filter(|(_, is_new)| *is_new).map(|(id, _)| *id).collect();
    session.prove(&billing(), &claims).await?;
    session.commit().await?;
    Ok(claims.len())
}

/// Asserts the fault, and that the message names the file and the fix.
fn assert_error(error: &StoreError, fault: Fault, expected: &[&str]) {
    let text = error.to_string();
    assert_eq!(error.fault(), fault, "{text}");
    assert!(text.contains("inbox.db"), "{text}");
    for expected in expected {
        assert!(text.contains(expected), "{text}");
    }
}

const CORRUPT: &[&str] = &["corrupt", "restore a backup"];

#[tokio::test]
async fn non_database_file_is_reported_as_corrupt() {
    let fixture = Fixture::empty();
    fs::write(fixture.file(), "this is not a database, but longer than a file header ".repeat(100)).unwrap();
    assert_error(&fixture.startup_error().await, Fault::Unavailable, CORRUPT);
}

#[tokio::test]
async fn corrupt_header_is_reported_and_a_restored_file_keeps_its_records() {
    let fixture = Fixture::new().await;
    let original = fs::read(fixture.file()).unwrap();
    let mut garbage = original.clone();
    garbage[..100].fill(0xa5);
    fs::write(fixture.file(), garbage).unwrap();
    assert_error(&fixture.startup_error().await, Fault::Unavailable, CORRUPT);
    fs::write(fixture.file(), original).unwrap();
    let store = fixture.open().await.unwrap();
    assert!(!handle(&store, &format!("{:0>200}", 7)).await.unwrap(), "an inbox record was lost");
}

#[tokio::test]
async fn truncated_file_is_reported_as_corrupt() {
    let fixture = Fixture::new().await;
    let original = fs::read(fixture.file()).unwrap();
    fs::write(fixture.file(), &original[..original.len() / 3]).unwrap();
    let errors = fixture.errors().await;
    assert!(!errors.is_empty(), "no call failed");
    for error in errors {
        assert_error(&error, Fault::Unavailable, CORRUPT);
    }
}

/// Corrupts the inbox tables' root pages. The file still opens, because its schema is on other pages.
#[tokio::test]
async fn overwritten_pages_are_reported_as_corrupt() {
    let fixture = Fixture::new().await;
    let mut other = fixture.connect().await;
    let sql = "SELECT rootpage FROM sqlite_schema WHERE name IN ('inbox_messages', 'inbox_attempts')";
    let pages: Vec<u32> = sqlx::query_scalar(sql).fetch_all(&mut other).await.unwrap();
    other.close().await.unwrap();
    let mut bytes = fs::read(fixture.file()).unwrap();
    for page in pages {
        let end = usize::try_from(page).unwrap() * 4096;
        bytes[end - 4096..end].fill(0xa5);
    }
    fs::write(fixture.file(), bytes).unwrap();
    for error in fixture.errors().await {
        assert_error(&error, Fault::Unavailable, CORRUPT);
    }
    let store = fixture.open().await.unwrap();
    assert_error(&handle(&store, "new").await.unwrap_err(), Fault::Unavailable, CORRUPT);
}

/// Unrelated tables have the store's table names.
#[tokio::test]
async fn unrelated_tables_of_the_same_name_are_refused_and_unchanged() {
    let same_columns = "CREATE TABLE inbox_messages (consumer_name TEXT, message_id TEXT, processed_at TEXT)";
    for (table, unrelated) in [
        ("inbox_messages", "CREATE TABLE inbox_messages (id INTEGER PRIMARY KEY, body TEXT)"),
        ("inbox_messages", same_columns),
        ("inbox_attempts", "CREATE TABLE inbox_attempts (id INTEGER PRIMARY KEY)"),
    ] {
        // In an unmigrated file, the migration fails and leaves the table unchanged.
        let fixture = Fixture::empty();
        fixture.run(unrelated).await;
        assert_error(&fixture.startup_error().await, Fault::Schema, &["prefix"]);
        assert_eq!(schema_of(&fixture, table).await, unrelated);
        // The same table replaces one of the store's.
        let fixture = Fixture::new().await;
        fixture.run(&format!("DROP TABLE {table}; {unrelated}")).await;
        let errors = fixture.errors().await;
        assert!(errors.len() >= 2, "too few calls failed for {table}: {errors:?}");
        for error in errors {
            assert_error(&error, Fault::Schema, &["prefix"]);
        }
    }
    let fixture = Fixture::empty();
    fixture.run("CREATE TABLE inbox_schema_versions (name TEXT)").await;
    assert_error(&fixture.startup_error().await, Fault::Schema, &["prefix"]);
}

async fn schema_of(fixture: &Fixture, table: &str) -> String {
    let sql = "SELECT sql FROM sqlite_schema WHERE name = ?1";
    sqlx::query_scalar(sql).bind(table).fetch_one(&mut fixture.connect().await).await.unwrap()
}

/// Tables that disappear at run time are a schema fault, not a failed attempt.
#[tokio::test]
async fn tables_removed_at_run_time_are_a_schema_fault() {
    let fixture = Fixture::new().await;
    let store = fixture.open().await.unwrap();
    store.check().await.unwrap();
    let mut session = store.open().await.unwrap();
    fixture
        .run("ALTER TABLE inbox_messages RENAME TO gone; ALTER TABLE inbox_attempts RENAME TO also_gone")
        .await;
    let id = MessageId::new("new").unwrap();
    session.begin().await.unwrap();
    assert_error(&session.claim(&billing(), &[&id]).await.unwrap_err(), Fault::Schema, &["missing"]);
    session.rollback().await.unwrap();
    let counted = session.record_failure(&billing(), &id, "x").await;
    assert_error(&counted.unwrap_err(), Fault::Schema, &["missing"]);
    fixture
        .run("ALTER TABLE gone RENAME TO inbox_messages; ALTER TABLE also_gone RENAME TO inbox_attempts")
        .await;
    assert_eq!(session.record_failure(&billing(), &id, "x").await.unwrap().count, 1);
    assert!(handle(&store, "new").await.unwrap());
}

#[tokio::test]
async fn file_with_a_newer_schema_is_refused_by_name() {
    let fixture = Fixture::new().await;
    fixture.run("INSERT INTO inbox_schema_versions (version, name) VALUES (1000, 'later')").await;
    assert_error(&fixture.startup_error().await, Fault::Schema, &["newer program"]);
    let store = fixture.open().await.unwrap();
    assert_error(&store.check().await.unwrap_err(), Fault::Schema, &["newer program"]);
}

/// A moved or deleted file can still be written, but such a commit must not be reported as successful.
#[tokio::test]
async fn moved_file_is_unavailable_until_it_is_moved_back() {
    let fixture = Fixture::new().await;
    let store = fixture.open().await.unwrap();
    let (id, expected) = (MessageId::new("new").unwrap(), &["moved, deleted or replaced", "put it back"]);
    let mut session = store.open().await.unwrap();
    let mut idle = store.open().await.unwrap();
    session.begin().await.unwrap();
    session.claim(&billing(), &[&id]).await.unwrap();
    session.prove(&billing(), &[&id]).await.unwrap();
    let moved = fixture.folder.path().join("moved.db");
    fs::rename(fixture.file(), &moved).unwrap();
    assert_error(&session.commit().await.unwrap_err(), Fault::Unknown, expected);
    session.discard();
    assert_error(&store.open().await.unwrap_err(), Fault::Unavailable, expected);
    assert_error(&store.check().await.unwrap_err(), Fault::Unavailable, expected);
    assert_error(&idle.begin().await.unwrap_err(), Fault::Unavailable, expected);
    idle.discard();
    assert!(!fixture.file().exists(), "only opening a store creates a file");
    fs::rename(&moved, fixture.file()).unwrap();
    assert!(handle(&store, "next").await.unwrap());
    // Whether or not it was committed, the id is either claimable or a duplicate.
    handle(&store, "new").await.unwrap();
    assert!(!handle(&store, "new").await.unwrap());
}

/// A replacement file may lack committed data, so only a restart accepts it.
#[tokio::test]
async fn replaced_file_is_unavailable_until_a_restart() {
    let fixture = Fixture::new().await;
    let store = fixture.open().await.unwrap();
    let mut idle = store.open().await.unwrap();
    let copy = fs::read(fixture.file()).unwrap();
    fs::rename(fixture.file(), fixture.folder.path().join("moved.db")).unwrap();
    for log in ["inbox.db-wal", "inbox.db-shm"] {
        fs::remove_file(fixture.folder.path().join(log)).unwrap();
    }
    fs::write(fixture.file(), copy).unwrap();
    let counted = idle.record_failure(&billing(), &MessageId::new("new").unwrap(), "x").await;
    assert_error(&counted.unwrap_err(), Fault::Unavailable, &["restart the program"]);
    assert_error(&store.open().await.unwrap_err(), Fault::Unavailable, &["restart the program"]);
    let started = fixture.open().await.unwrap();
    started.check().await.unwrap();
    assert!(handle(&started, "new").await.unwrap());
}

#[tokio::test]
async fn missing_directory_is_named_in_the_error() {
    let folder = tempfile::tempdir().unwrap();
    let file = folder.path().join("absent/inbox.db");
    let error = SqliteInbox::open(file, SqliteInboxOptions::default()).await.unwrap_err();
    assert_error(&error, Fault::Unavailable, &["cannot be opened", "absent", "directory"]);
}

#[tokio::test]
async fn busy_timeout_is_a_conflict_that_names_the_file() {
    let fixture = Fixture::new().await;
    let store = fixture.open().await.unwrap();
    let mut other = fixture.connect().await;
    sqlx::raw_sql("BEGIN IMMEDIATE").execute(&mut other).await.unwrap();
    let expected = &["another process", "end the transaction"];
    assert_error(&handle(&store, "new").await.unwrap_err(), Fault::Conflict, expected);
    other.close().await.unwrap();
    assert!(handle(&store, "new").await.unwrap());
}

#[tokio::test]
async fn full_disk_is_reported_and_earlier_commits_are_kept() {
    let fixture = Fixture::new().await;
    // Limiting the page count simulates a full disk, except for the WAL.
    let pages: i64 =
        sqlx::query_scalar("PRAGMA page_count").fetch_one(&mut fixture.connect().await).await.unwrap();
    let full =
        SqliteConnectOptions::new().filename(fixture.file()).pragma("max_page_count", pages.to_string());
    let full = full.journal_mode(sqlx::sqlite::SqliteJournalMode::Wal);
    let store = SqliteInbox::new(sqlx::SqlitePool::connect_with(full).await.unwrap());
    let mut kept = Vec::new();
    let error = loop {
        let id = format!("{:0>200}", 1000 + kept.len());
        match handle(&store, &id).await {
            Ok(_) => kept.push(id),
            Err(error) => break error,
        }
    };
    assert_error(&error, Fault::Full, &["disk is full", "free some space"]);
    let store = fixture.open().await.unwrap();
    for id in kept {
        assert!(!handle(&store, &id).await.unwrap(), "the record of {id} was lost");
    }
}

/// Other programs' SQLite may be years older than the bundled one.
#[tokio::test]
async fn python_can_insert_an_event_with_only_destination_and_payload() {
    let fixture = Fixture::new().await;
    let script = "import sqlite3, sys\n\
        with sqlite3.connect(sys.argv[1]) as db:\n    \
        db.execute(\"INSERT INTO outbox_events (destination, payload) VALUES ('orders', CAST('{}' AS BLOB))\")";
    let ran =
        std::process::Command::new("python3").args(["-c", script]).arg(fixture.file()).output().unwrap();
    assert!(ran.status.success(), "{}", String::from_utf8_lossy(&ran.stderr));
    let count = sqlx::query_scalar("SELECT count(*) FROM outbox_events WHERE status = 'pending'");
    let count: i64 = count.fetch_one(&mut fixture.connect().await).await.unwrap();
    assert_eq!(count, 1);
}

/// The WAL may hold a commit that a killed process never synced.
#[tokio::test]
async fn startup_checkpoints_the_records_in_the_wal() {
    let (original, without_wal) = (Fixture::new().await, Fixture::empty());
    let store = original.open().await.unwrap();
    original.run("INSERT INTO inbox_messages (consumer_name, message_id) VALUES ('recovered', '1')").await;
    store.check().await.unwrap();
    fs::copy(original.file(), without_wal.file()).unwrap();
    let query = sqlx::query("SELECT 1 FROM inbox_messages WHERE consumer_name = 'recovered'");
    assert_eq!(query.fetch_all(&mut without_wal.connect().await).await.unwrap().len(), 1);
}
