//! Faults of an SQLite file. Each error names the file and the fix, and no data is lost.

use std::fs;
use std::path::PathBuf;
use std::time::{Duration, Instant};

use aftercommit_core::{ConsumerName, MessageId};
use aftercommit_inbox::{Fault, InboxStore as _, Session as _, StoreError};
use aftercommit_sql::{SqliteInbox, SqliteInboxOptions};
use sqlx::sqlite::{SqliteConnectOptions, SqliteConnection};
use sqlx::{AssertSqlSafe, ConnectOptions as _, Connection as _};
use tempfile::TempDir;

struct World {
    folder: TempDir,
}

impl World {
    /// A migrated file, closed and with its WAL removed.
    async fn new() -> Self {
        let world = Self::empty();
        let store = world.open().await.unwrap();
        store.migrate().await.unwrap();
        let ids: Vec<_> = (0..200).map(|id| MessageId::new(format!("{id:0>200}")).unwrap()).collect();
        handle_all(&store, &ids.iter().collect::<Vec<_>>()).await.unwrap();
        store.pool().close().await;
        // Sessions close their connections in the background, and if two close at once neither may remove the WAL.
        let end = Instant::now() + Duration::from_secs(60);
        while world.folder.path().join("inbox.db-wal").exists() {
            assert!(Instant::now() < end, "the file is still open");
            world.run("PRAGMA wal_checkpoint(TRUNCATE)").await;
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
        world
    }

    fn empty() -> Self {
        Self { folder: tempfile::tempdir().unwrap() }
    }

    fn file(&self) -> PathBuf {
        self.folder.path().join("inbox.db")
    }

    async fn open(&self) -> Result<SqliteInbox, StoreError> {
        let impatient = SqliteInboxOptions::default().busy_timeout(Duration::from_millis(100));
        SqliteInbox::open(self.file(), impatient).await
    }

    async fn other(&self) -> SqliteConnection {
        SqliteConnectOptions::new().filename(self.file()).create_if_missing(true).connect().await.unwrap()
    }

    async fn run(&self, sql: &str) {
        let mut other = self.other().await;
        sqlx::raw_sql(AssertSqlSafe(sql.to_owned())).execute(&mut other).await.unwrap();
        other.close().await.unwrap();
    }

    /// The error of a normal startup: open, migrate and check.
    async fn start(&self) -> StoreError {
        let started = async {
            let store = self.open().await?;
            store.migrate().await?;
            store.check().await
        };
        started.await.expect_err("the start succeeded")
    }

    /// The errors of a startup without migration, and then of one call of each kind.
    async fn troubles(&self) -> Vec<StoreError> {
        let store = match self.open().await {
            Ok(store) => store,
            Err(error) => return vec![error],
        };
        let mut found = Vec::new();
        found.extend(store.check().await.err());
        found.extend(handle(&store, "new").await.err());
        let mut session = store.open().await.unwrap();
        found.extend(session.record_failure(&consumer(), &MessageId::new("new").unwrap(), "x").await.err());
        found
    }
}

fn consumer() -> ConsumerName {
    ConsumerName::new("billing").unwrap()
}

async fn handle(store: &SqliteInbox, id: &str) -> Result<bool, StoreError> {
    Ok(handle_all(store, &[&MessageId::new(id).unwrap()]).await? == 1)
}

/// Returns how many were new.
async fn handle_all(store: &SqliteInbox, ids: &[&MessageId]) -> Result<usize, StoreError> {
    let mut session = store.open().await?;
    session.begin().await?;
    let ours = session.claim(&consumer(), ids).await?;
    let claims: Vec<_> = ids.iter().zip(ours).filter(|(_, ours)| *ours).map(|(id, _)| *id).collect();
    session.prove(&consumer(), &claims).await?;
    session.commit().await?;
    Ok(claims.len())
}

/// Asserts the fault, and that the message names the file and the fix.
fn assert_error(error: &StoreError, fault: Fault, wanted: &[&str]) {
    let text = error.to_string();
    assert_eq!(error.fault(), fault, "{text}");
    assert!(text.contains("inbox.db"), "{text}");
    for wanted in wanted {
        assert!(text.contains(wanted), "{text}");
    }
}

const DAMAGED: &[&str] = &["corrupt", "restore a backup"];

#[tokio::test]
async fn what_is_no_database_is_damaged() {
    let world = World::empty();
    fs::write(world.file(), "this is no database, and long enough to be looked at ".repeat(100)).unwrap();
    assert_error(&world.start().await, Fault::Unavailable, DAMAGED);
}

#[tokio::test]
async fn a_file_with_a_garbage_header_is_damaged_and_one_restored_is_read_on() {
    let world = World::new().await;
    let whole = fs::read(world.file()).unwrap();
    let mut garbage = whole.clone();
    garbage[..100].fill(0xa5);
    fs::write(world.file(), garbage).unwrap();
    assert_error(&world.start().await, Fault::Unavailable, DAMAGED);
    fs::write(world.file(), whole).unwrap();
    let store = world.open().await.unwrap();
    assert!(!handle(&store, &format!("{:0>200}", 7)).await.unwrap(), "a handled message was forgotten");
}

#[tokio::test]
async fn a_file_that_was_cut_off_is_damaged() {
    let world = World::new().await;
    let whole = fs::read(world.file()).unwrap();
    fs::write(world.file(), &whole[..whole.len() / 3]).unwrap();
    let troubles = world.troubles().await;
    assert!(!troubles.is_empty(), "nothing was noticed");
    for trouble in troubles {
        assert_error(&trouble, Fault::Unavailable, DAMAGED);
    }
}

/// Corrupts the inbox tables' root pages. The file still opens, because its schema is on other pages.
#[tokio::test]
async fn overwritten_pages_are_damage() {
    let world = World::new().await;
    let mut other = world.other().await;
    let sql = "SELECT rootpage FROM sqlite_schema WHERE name IN ('inbox_messages', 'inbox_attempts')";
    let pages: Vec<u32> = sqlx::query_scalar(sql).fetch_all(&mut other).await.unwrap();
    other.close().await.unwrap();
    let mut bytes = fs::read(world.file()).unwrap();
    for page in pages {
        let end = usize::try_from(page).unwrap() * 4096;
        bytes[end - 4096..end].fill(0xa5);
    }
    fs::write(world.file(), bytes).unwrap();
    for trouble in world.troubles().await {
        assert_error(&trouble, Fault::Unavailable, DAMAGED);
    }
    let store = world.open().await.unwrap();
    assert_error(&handle(&store, "new").await.unwrap_err(), Fault::Unavailable, DAMAGED);
}

/// Unrelated tables have the store's table names.
#[tokio::test]
async fn foreign_tables_are_refused_and_left_alone() {
    let same_columns = "CREATE TABLE inbox_messages (consumer_name TEXT, message_id TEXT, processed_at TEXT)";
    for (table, foreign) in [
        ("inbox_messages", "CREATE TABLE inbox_messages (id INTEGER PRIMARY KEY, body TEXT)"),
        ("inbox_messages", same_columns),
        ("inbox_attempts", "CREATE TABLE inbox_attempts (id INTEGER PRIMARY KEY)"),
    ] {
        // In an unmigrated file, the migration fails and leaves the table unchanged.
        let world = World::empty();
        world.run(foreign).await;
        assert_error(&world.start().await, Fault::Schema, &["prefix"]);
        assert_eq!(schema_of(&world, table).await, foreign);
        // The same table replaces one of the store's.
        let world = World::new().await;
        world.run(&format!("DROP TABLE {table}; {foreign}")).await;
        let troubles = world.troubles().await;
        assert!(troubles.len() >= 2, "{table} was noticed by {troubles:?} alone");
        for trouble in troubles {
            assert_error(&trouble, Fault::Schema, &["prefix"]);
        }
    }
    let world = World::empty();
    world.run("CREATE TABLE inbox_schema_versions (name TEXT)").await;
    assert_error(&world.start().await, Fault::Schema, &["prefix"]);
}

async fn schema_of(world: &World, table: &str) -> String {
    let sql = "SELECT sql FROM sqlite_schema WHERE name = ?1";
    sqlx::query_scalar(sql).bind(table).fetch_one(&mut world.other().await).await.unwrap()
}

/// Tables that disappear at run time are a schema fault, not a failed attempt.
#[tokio::test]
async fn tables_that_vanish_are_no_message_s_fault() {
    let world = World::new().await;
    let store = world.open().await.unwrap();
    store.check().await.unwrap();
    let mut session = store.open().await.unwrap();
    world
        .run("ALTER TABLE inbox_messages RENAME TO gone; ALTER TABLE inbox_attempts RENAME TO also_gone")
        .await;
    let id = MessageId::new("new").unwrap();
    session.begin().await.unwrap();
    assert_error(&session.claim(&consumer(), &[&id]).await.unwrap_err(), Fault::Schema, &["missing"]);
    session.rollback().await.unwrap();
    let counted = session.record_failure(&consumer(), &id, "x").await;
    assert_error(&counted.unwrap_err(), Fault::Schema, &["missing"]);
    world
        .run("ALTER TABLE gone RENAME TO inbox_messages; ALTER TABLE also_gone RENAME TO inbox_attempts")
        .await;
    assert_eq!(session.record_failure(&consumer(), &id, "x").await.unwrap().count, 1);
    assert!(handle(&store, "new").await.unwrap());
}

#[tokio::test]
async fn a_file_of_a_newer_program_is_refused_by_name() {
    let world = World::new().await;
    world.run("INSERT INTO inbox_schema_versions (version, name) VALUES (1000, 'later')").await;
    assert_error(&world.start().await, Fault::Schema, &["newer program"]);
    let store = world.open().await.unwrap();
    assert_error(&store.check().await.unwrap_err(), Fault::Schema, &["newer program"]);
}

/// A moved or deleted file can still be written, but such a commit must not be reported as successful.
#[tokio::test]
async fn a_file_that_is_moved_away_takes_no_message_until_it_is_back() {
    let world = World::new().await;
    let store = world.open().await.unwrap();
    let (id, wanted) = (MessageId::new("new").unwrap(), &["moved, deleted or replaced", "put it back"]);
    let mut session = store.open().await.unwrap();
    let mut resting = store.open().await.unwrap();
    session.begin().await.unwrap();
    session.claim(&consumer(), &[&id]).await.unwrap();
    session.prove(&consumer(), &[&id]).await.unwrap();
    let away = world.folder.path().join("away.db");
    fs::rename(world.file(), &away).unwrap();
    assert_error(&session.commit().await.unwrap_err(), Fault::Unknown, wanted);
    session.discard();
    assert_error(&store.open().await.unwrap_err(), Fault::Unavailable, wanted);
    assert_error(&store.check().await.unwrap_err(), Fault::Unavailable, wanted);
    assert_error(&resting.begin().await.unwrap_err(), Fault::Unavailable, wanted);
    resting.discard();
    assert!(!world.file().exists(), "only a start makes a file");
    fs::rename(&away, world.file()).unwrap();
    assert!(handle(&store, "next").await.unwrap());
    // Whether or not it was committed, the id is either claimable or a duplicate.
    handle(&store, "new").await.unwrap();
    assert!(!handle(&store, "new").await.unwrap());
}

/// A replacement file may lack committed data, so only a restart accepts it.
#[tokio::test]
async fn a_file_that_was_replaced_takes_no_message_until_a_start() {
    let world = World::new().await;
    let store = world.open().await.unwrap();
    let mut resting = store.open().await.unwrap();
    let copy = fs::read(world.file()).unwrap();
    fs::rename(world.file(), world.folder.path().join("away.db")).unwrap();
    for log in ["inbox.db-wal", "inbox.db-shm"] {
        fs::remove_file(world.folder.path().join(log)).unwrap();
    }
    fs::write(world.file(), copy).unwrap();
    let counted = resting.record_failure(&consumer(), &MessageId::new("new").unwrap(), "x").await;
    assert_error(&counted.unwrap_err(), Fault::Unavailable, &["restart the program"]);
    assert_error(&store.open().await.unwrap_err(), Fault::Unavailable, &["restart the program"]);
    let started = world.open().await.unwrap();
    started.check().await.unwrap();
    assert!(handle(&started, "new").await.unwrap());
}

#[tokio::test]
async fn a_folder_that_is_not_there_is_named() {
    let folder = tempfile::tempdir().unwrap();
    let file = folder.path().join("nowhere/inbox.db");
    let error = SqliteInbox::open(file, SqliteInboxOptions::default()).await.unwrap_err();
    assert_error(&error, Fault::Unavailable, &["cannot be opened", "nowhere", "directory"]);
}

#[tokio::test]
async fn a_lock_that_is_held_too_long_is_a_conflict_by_name() {
    let world = World::new().await;
    let store = world.open().await.unwrap();
    let mut other = world.other().await;
    sqlx::raw_sql("BEGIN IMMEDIATE").execute(&mut other).await.unwrap();
    let wanted = &["another process", "end the transaction"];
    assert_error(&handle(&store, "new").await.unwrap_err(), Fault::Conflict, wanted);
    other.close().await.unwrap();
    assert!(handle(&store, "new").await.unwrap());
}

#[tokio::test]
async fn a_full_disk_is_said_and_what_was_committed_stays() {
    let world = World::new().await;
    // Limiting the page count simulates a full disk, except for the WAL.
    let pages: i64 =
        sqlx::query_scalar("PRAGMA page_count").fetch_one(&mut world.other().await).await.unwrap();
    let full = SqliteConnectOptions::new().filename(world.file()).pragma("max_page_count", pages.to_string());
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
    let store = world.open().await.unwrap();
    for id in kept {
        assert!(!handle(&store, &id).await.unwrap(), "{id} was forgotten");
    }
}

/// Other programs' SQLite may be years older than the bundled one.
#[tokio::test]
async fn other_languages_need_give_no_more_than_a_destination() {
    let world = World::new().await;
    let script = "import sqlite3, sys\n\
        with sqlite3.connect(sys.argv[1]) as db:\n    \
        db.execute(\"INSERT INTO outbox_events (destination, payload) VALUES ('orders', CAST('{}' AS BLOB))\")";
    let ran = std::process::Command::new("python3").args(["-c", script]).arg(world.file()).output().unwrap();
    assert!(ran.status.success(), "{}", String::from_utf8_lossy(&ran.stderr));
    let count = sqlx::query_scalar("SELECT count(*) FROM outbox_events WHERE status = 'pending'");
    let count: i64 = count.fetch_one(&mut world.other().await).await.unwrap();
    assert_eq!(count, 1);
}

/// The WAL may hold a commit that a killed process never synced.
#[tokio::test]
async fn startup_checkpoints_the_records_in_the_wal() {
    let (original, without_wal) = (World::new().await, World::empty());
    let store = original.open().await.unwrap();
    original.run("INSERT INTO inbox_messages (consumer_name, message_id) VALUES ('recovered', '1')").await;
    store.check().await.unwrap();
    fs::copy(original.file(), without_wal.file()).unwrap();
    let query = sqlx::query("SELECT 1 FROM inbox_messages WHERE consumer_name = 'recovered'");
    assert_eq!(query.fetch_all(&mut without_wal.other().await).await.unwrap().len(), 1);
}
