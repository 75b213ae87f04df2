//! Startup checks of durability settings, tables and write access.

use std::path::Path;

use aftercommit_core::driver::sqlite::warn_if_outdated;
use aftercommit_core::{Fault, Finding, StoreError};
use sqlx::AssertSqlSafe;
use sqlx::sqlite::SqliteConnection;

use super::file::database_path;
use super::inbox::Shared;
use super::options::SqliteInboxOptions;
use super::write_lock::WriteLock;
use super::{fault, migrate};
use crate::durability::Unsafe;

pub(super) const UNSAFE_NAMES: [&str; 3] = ["in_memory", "journal_mode", "synchronous"];

/// `PRAGMA synchronous`.
const FULL: i64 = 2;
const EXTRA: i64 = 3;

pub(super) async fn run(
    conn: &mut SqliteConnection,
    write_lock: &WriteLock,
    shared: &Shared,
) -> Result<(), StoreError> {
    let file = &*shared.file();
    let options = &shared.options;
    let failed = |source| fault::error(file, fault::of_statement(&source), "checking the settings", source);
    warn_if_outdated(&version(conn).await.map_err(failed)?);
    migrate::check(conn, file, options).await?;
    // Only after a read does a connection know that another one has switched the file to WAL.
    let unsafe_settings = unsafe_settings(conn).await.map_err(failed)?;
    can_write(conn, write_lock, file, options).await?;
    // Recovery accepts a commit whose process was killed before it synced the WAL. Its message would be acknowledged as a duplicate,
    // and a power failure could still undo it. A checkpoint syncs the WAL.
    sqlx::raw_sql("PRAGMA wal_checkpoint(PASSIVE)").execute(conn).await.map_err(failed)?;
    options.accepted.check(unsafe_settings)
}

pub(super) async fn version(conn: &mut SqliteConnection) -> Result<String, sqlx::Error> {
    sqlx::query_scalar("SELECT sqlite_version()").fetch_one(conn).await
}

async fn unsafe_settings(conn: &mut SqliteConnection) -> Result<Vec<Unsafe>, sqlx::Error> {
    if database_path(conn).await?.is_none() {
        return Ok(vec![(
            "in_memory",
            Finding::refuse("the database is in memory", "it ends with the process", "use a file"),
        )]);
    }
    let journal: String = sqlx::query_scalar("PRAGMA journal_mode").fetch_one(&mut *conn).await?;
    let synchronous: i64 = sqlx::query_scalar("PRAGMA synchronous").fetch_one(conn).await?;
    Ok(unsafe_journal(&journal, synchronous))
}

/// `DELETE` needs `EXTRA`, which syncs the directory after removing the journal. Otherwise the journal can reappear
/// after a power failure and roll the commit back.
fn unsafe_journal(journal: &str, synchronous: i64) -> Vec<Unsafe> {
    const FIX: &str = "use journal_mode = WAL with synchronous = FULL";
    let mode = (!matches!(journal, "wal" | "truncate" | "persist" | "delete")).then(|| {
        (
            "journal_mode",
            Finding::refuse(format!("journal_mode = {journal}"), "a crash can corrupt the file", FIX),
        )
    });
    let needed = if journal == "delete" { EXTRA } else { FULL };
    let level = (synchronous < needed).then(|| {
        let level = ["OFF", "NORMAL", "FULL", "EXTRA"];
        let level = usize::try_from(synchronous).ok().and_then(|index| level.get(index)).unwrap_or(&"?");
        let place = format!("synchronous = {level} with journal_mode = {journal}");
        ("synchronous", Finding::refuse(place, "a power failure can undo commits", FIX))
    });
    mode.into_iter().chain(level).collect()
}

/// Detects a read-only file at startup instead of at the first message. `BEGIN IMMEDIATE` succeeds on such a file, but
/// a write statement fails even if it matches no rows.
async fn can_write(
    conn: &mut SqliteConnection,
    write_lock: &WriteLock,
    file: &Path,
    options: &SqliteInboxOptions,
) -> Result<(), StoreError> {
    let sql = options.tables().fill("DELETE FROM {attempts} WHERE false");
    let _guard = write_lock.lock().await;
    let result = sqlx::raw_sql(AssertSqlSafe(sql)).execute(conn).await;
    result.map(drop).or_else(|source| match fault::of_statement(&source) {
        // Another process holds the write lock, so the file is writable.
        Fault::Conflict => Ok(()),
        fault => Err(fault::error(file, fault, "checking write access", source)),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_journals_that_are_synced_pass() {
        let passes = |journal, synchronous| unsafe_journal(journal, synchronous).is_empty();
        for journal in ["wal", "truncate", "persist"] {
            assert_eq!(
                [0, 1, 2, 3].map(|level| passes(journal, level)),
                [false, false, true, true],
                "{journal}"
            );
        }
        assert_eq!([1, 2, 3].map(|level| passes("delete", level)), [false, false, true]);
        assert!(!passes("memory", 3) && !passes("off", 3));
        assert!(unsafe_journal("wal", 1)[0].1.place.contains("synchronous = NORMAL"));
        assert_eq!(Vec::from_iter(unsafe_journal("off", 0).iter().map(|(name, _)| *name)), UNSAFE_NAMES[1..]);
    }
}
