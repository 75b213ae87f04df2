//! Streams the keys of one database in byte order.

use std::cell::Cell;
use std::rc::Rc;

use aftercommit::core::StoreError;
use aftercommit::sql::sqlx::{self, AssertSqlSafe, Connection, Executor, SqlSafeStr, Statement};
use futures_util::TryStreamExt;
use futures_util::stream::BoxStream;

use crate::error::CliError;

const QUERY_ADVICE: &str =
    "pass a valid one-column query for this database, such as \"SELECT id FROM orders\"";

const YIELD_EVERY: u64 = 1000;

/// A key query and the read-only connection that runs it.
pub(super) struct KeyQuery {
    connection: Reader,
    sql: String,
    option: &'static str,
}

enum Reader {
    #[cfg(feature = "postgres")]
    Postgres(sqlx::PgConnection),
    #[cfg(feature = "sqlite")]
    Sqlite(sqlx::SqliteConnection),
}

type Rows<'c> = BoxStream<'c, Result<Option<Vec<u8>>, sqlx::Error>>;

/// A key, and how many rows have it.
pub(super) struct Key {
    pub(super) bytes: Vec<u8>,
    pub(super) times: u64,
}

pub(super) struct Keys<'c> {
    rows: Rows<'c>,
    /// The first row of the next key.
    next: Option<Vec<u8>>,
    read: Rc<Cell<u64>>,
    /// Rows whose key is NULL.
    pub(super) null_keys: u64,
    option: &'static str,
}

impl KeyQuery {
    /// `option` names the option that supplied the query, for errors.
    pub(super) async fn open(url: &str, option: &'static str, query: &str) -> Result<Self, CliError> {
        let query = query.trim().trim_end_matches(';');
        let opened = if url.starts_with("sqlite:") { sqlite(url).await } else { postgres(url).await };
        let mut connection =
            opened?.map_err(CliError::context(format!("failed to open the database for {option}")))?;
        let columns = connection.columns(query).await.map_err(query_error(option))?;
        if columns != 1 {
            return Err(CliError::Usage(format!("{option}: the query has {columns} columns; expected one")));
        }
        let sql = connection.sorted(query);
        Ok(Self { connection, sql, option })
    }

    pub(super) fn keys(&mut self) -> Keys<'_> {
        let rows = self.connection.rows(&self.sql);
        Keys { rows, next: None, read: Rc::default(), null_keys: 0, option: self.option }
    }

    pub(super) async fn close(self) {
        // Nothing was written, so an error is not actionable.
        let _ = match self.connection {
            #[cfg(feature = "postgres")]
            Reader::Postgres(connection) => connection.close().await,
            #[cfg(feature = "sqlite")]
            Reader::Sqlite(connection) => connection.close().await,
        };
    }
}

impl Keys<'_> {
    /// A live count of the rows read.
    pub(super) fn count(&self) -> Rc<Cell<u64>> {
        Rc::clone(&self.read)
    }

    pub(super) async fn next(&mut self) -> Result<Option<Key>, CliError> {
        let first = match self.next.take() {
            Some(first) => Some(first),
            None => self.row().await?,
        };
        let Some(bytes) = first else { return Ok(None) };
        let mut times = 1;
        while let Some(row) = self.row().await? {
            if row != bytes {
                self.next = Some(row);
                break;
            }
            times += 1;
        }
        Ok(Some(Key { bytes, times }))
    }

    async fn row(&mut self) -> Result<Option<Vec<u8>>, CliError> {
        while let Some(row) = self.rows.try_next().await.map_err(query_error(self.option))? {
            self.read.set(self.read.get() + 1);
            // The driver does not yield while rows are available, which would starve progress output and signal
            // handling.
            if self.read.get().is_multiple_of(YIELD_EVERY) {
                tokio::task::yield_now().await;
            }
            if row.is_some() {
                return Ok(row);
            }
            self.null_keys += 1;
        }
        Ok(None)
    }
}

impl Reader {
    async fn columns(&mut self, query: &str) -> Result<usize, sqlx::Error> {
        let query = AssertSqlSafe(query.to_owned()).into_sql_str();
        match *self {
            #[cfg(feature = "postgres")]
            Self::Postgres(ref mut connection) => Ok(connection.prepare(query).await?.columns().len()),
            #[cfg(feature = "sqlite")]
            Self::Sqlite(ref mut connection) => Ok(connection.prepare(query).await?.columns().len()),
        }
    }

    /// Wraps the query to sort by the keys' bytes, an order that all databases share. The newline keeps a trailing `--`
    /// comment from swallowing the closing bracket.
    fn sorted(&self, query: &str) -> String {
        let key = match *self {
            #[cfg(feature = "postgres")]
            Self::Postgres(_) => "convert_to(key::text, 'UTF8')",
            #[cfg(feature = "sqlite")]
            Self::Sqlite(_) => "CAST(CAST(key AS TEXT) AS BLOB)",
        };
        format!("WITH aftercommit_keys (key) AS ({query}\n) SELECT {key} FROM aftercommit_keys ORDER BY 1")
    }

    fn rows(&mut self, sql: &str) -> Rows<'_> {
        let sql = AssertSqlSafe(sql.to_owned());
        match *self {
            #[cfg(feature = "postgres")]
            Self::Postgres(ref mut connection) => sqlx::query_scalar(sql).persistent(false).fetch(connection),
            #[cfg(feature = "sqlite")]
            Self::Sqlite(ref mut connection) => sqlx::query_scalar(sql).persistent(false).fetch(connection),
        }
    }
}

fn query_error(option: &'static str) -> impl FnOnce(sqlx::Error) -> CliError {
    CliError::context_or(format!("failed to run the query in {option}"), QUERY_ADVICE)
}

/// Connects as a store does, for the same handling of hosts and poolers.
#[cfg(feature = "postgres")]
async fn postgres(url: &str) -> Result<Result<Reader, StoreError>, CliError> {
    use aftercommit::sql::{PgInbox, PgInboxOptions};

    let opened = async {
        let store = PgInbox::connect_with(url, PgInboxOptions::default().named_statements(false)).await?;
        let mut connection = store.pool().acquire().await.map_err(unavailable)?.detach();
        connection.execute("BEGIN READ ONLY").await.map_err(unavailable)?;
        Ok(Reader::Postgres(connection))
    };
    Ok(opened.await)
}

#[cfg(any(feature = "postgres", feature = "sqlite"))]
fn unavailable(source: sqlx::Error) -> StoreError {
    StoreError::new(aftercommit::core::Fault::Unavailable, "the connection failed").with_source(source)
}

#[cfg(feature = "sqlite")]
async fn sqlite(url: &str) -> Result<Result<Reader, StoreError>, CliError> {
    let path = aftercommit::sql::sqlite_file(url)?;
    crate::database::require_file(&path)?;
    // Not `read_only`: such a connection creates the files of the write-ahead log and cannot remove them.
    let file = sqlx::sqlite::SqliteConnectOptions::new().filename(&path).pragma("query_only", "1");
    Ok(sqlx::SqliteConnection::connect_with(&file).await.map(Reader::Sqlite).map_err(unavailable))
}

#[cfg(not(feature = "postgres"))]
async fn postgres(_: &str) -> Result<Result<Reader, StoreError>, CliError> {
    Err(CliError::NotCompiled(vec!["postgres"]))
}

#[cfg(not(feature = "sqlite"))]
async fn sqlite(_: &str) -> Result<Result<Reader, StoreError>, CliError> {
    Err(CliError::NotCompiled(vec!["sqlite"]))
}
