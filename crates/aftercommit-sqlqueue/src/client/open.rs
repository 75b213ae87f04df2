//! Opens connections and migrates the schema.

use std::path::Path;
use std::time::{Duration, Instant};

use sqlx::sqlite::{SqliteConnectOptions, SqliteConnection, SqliteJournalMode, SqliteSynchronous};
use sqlx::{ConnectOptions as _, Connection as _};

use crate::client::table;
use crate::error::{FileError, FileFault};

const RETRY_INTERVAL: Duration = Duration::from_millis(20);

fn options(path: &Path, busy: Duration) -> SqliteConnectOptions {
    SqliteConnectOptions::new()
        .filename(path)
        .busy_timeout(busy)
        .journal_mode(SqliteJournalMode::Wal)
        // With a lower level, a power failure could undo acknowledged writes.
        .synchronous(SqliteSynchronous::Full)
        .pragma("fullfsync", "1")
        .foreign_keys(true)
        .disable_statement_logging()
}

/// Creates the file and tables if necessary, safely across processes. SQLite does not wait for every lock while it
/// switches to WAL mode, so lock errors are retried until the busy timeout.
pub(super) async fn prepare(path: &Path, busy: Duration) -> Result<(), FileError> {
    let end = Instant::now() + busy;
    loop {
        match prepare_once(path, busy).await {
            Err(error) if error.fault == FileFault::Locked && Instant::now() < end => {
                tokio::time::sleep(RETRY_INTERVAL).await;
            }
            result => return result,
        }
    }
}

async fn prepare_once(path: &Path, busy: Duration) -> Result<(), FileError> {
    let failed = |error| FileError::of(path, error);
    let mut conn = options(path, busy).create_if_missing(true).connect().await.map_err(failed)?;
    let result = match has_wal(&mut conn).await {
        Ok(true) => table::migrate(&mut conn).await.map_err(failed),
        Ok(false) => Err(FileError::new(path, FileFault::NoWal)),
        Err(error) => Err(failed(error)),
    };
    close(conn).await;
    if result? {
        return Ok(());
    }
    Err(FileError::new(path, FileFault::Newer))
}

/// Whether an existing file has the queue's tables. Sets no journal mode, which would change another application's file.
pub(crate) async fn has_tables(path: &Path, busy: Duration) -> Result<bool, FileError> {
    let failed = |error| FileError::of(path, error);
    let options = SqliteConnectOptions::new().filename(path).busy_timeout(busy).disable_statement_logging();
    let mut conn = options.connect().await.map_err(failed)?;
    let version = table::version(&mut conn).await;
    close(conn).await;
    Ok(version.map_err(failed)?.is_some())
}

/// Opens a file that must already exist with the current schema.
pub(super) async fn existing(path: &Path, busy: Duration) -> Result<SqliteConnection, FileError> {
    let failed = |error| FileError::of(path, error);
    let mut conn = options(path, busy).connect().await.map_err(failed)?;
    let fault = match table::version(&mut conn).await {
        Ok(Some(found)) if found == table::VERSION => return Ok(conn),
        Ok(Some(found)) if found > table::VERSION => Ok(FileFault::Newer),
        Ok(_) => Ok(FileFault::NoTables),
        Err(error) => Err(error),
    };
    close(conn).await;
    Err(fault.map_or_else(failed, |fault| FileError::new(path, fault)))
}

/// SQLite silently keeps another journal mode where it cannot map shared memory.
async fn has_wal(conn: &mut SqliteConnection) -> Result<bool, sqlx::Error> {
    let mode: String = sqlx::query_scalar("PRAGMA journal_mode").fetch_one(conn).await?;
    Ok(mode == "wal")
}

/// Waits until the connection is closed and its locks are released. An error here is not actionable.
pub(super) async fn close(conn: SqliteConnection) {
    let _ = conn.close().await;
}
