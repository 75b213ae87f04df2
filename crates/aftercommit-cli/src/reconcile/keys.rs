//! Streams the keys of one database in byte order.

use std::cell::Cell;
use std::rc::Rc;

use aftercommit::sql::sqlx::database::HasStatementCache;
use aftercommit::sql::sqlx::{
    self, AssertSqlSafe, Connection, Executor, FromRow, IntoArguments, SqlSafeStr, Statement,
};
use aftercommit_diagnostics::command::CommandError;
use async_trait::async_trait;
use futures_util::TryStreamExt;
use futures_util::stream::BoxStream;

use crate::args::StoreArgs;
use crate::database::{Database, Purpose, with_store};

const QUERY_ADVICE: &str =
    "pass a valid one-column query for this database, such as \"SELECT id FROM orders\"";

const YIELD_EVERY: u64 = 1000;

/// A key query and the read-only connection that runs it.
pub(super) struct KeyQuery {
    connection: Box<dyn Reader>,
    sql: String,
    option: &'static str,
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
    pub(super) async fn open(url: &str, option: &'static str, query: &str) -> Result<Self, CommandError> {
        let query = query.trim().trim_end_matches(';');
        let what = format!("failed to open the database for {option}");
        // As a store, for the same handling of hosts and poolers.
        let opened = Database::connect(Purpose::Operator, url, &StoreArgs::default()).await?;
        let database = opened.map_err(CommandError::context(&*what))?;
        let (connection, key) = (read_only(&database).await, database.backend().facts().key_bytes);
        database.close().await;
        let mut connection = connection.map_err(CommandError::context(what))?;
        let columns = connection.columns(query).await.map_err(query_error(option))?;
        if columns != 1 {
            return Err(CommandError::Usage(format!(
                "{option}: the query has {columns} columns; expected one"
            )));
        }
        // Sorted by the keys' bytes, an order that all databases share. The newline keeps a trailing `--` comment from
        // swallowing the closing bracket.
        let sql =
            format!("WITH aftercommit_keys (k) AS ({query}\n) SELECT {key} FROM aftercommit_keys ORDER BY 1");
        Ok(Self { connection, sql, option })
    }

    pub(super) fn keys(&mut self) -> Keys<'_> {
        let rows = self.connection.rows(&self.sql);
        Keys { rows, next: None, read: Rc::default(), null_keys: 0, option: self.option }
    }

    pub(super) async fn close(self) {
        self.connection.disconnect().await;
    }
}

impl Keys<'_> {
    /// A live count of the rows read.
    pub(super) fn count(&self) -> Rc<Cell<u64>> {
        Rc::clone(&self.read)
    }

    pub(super) async fn next(&mut self) -> Result<Option<Key>, CommandError> {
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

    async fn row(&mut self) -> Result<Option<Vec<u8>>, CommandError> {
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

async fn read_only(database: &Database) -> Result<Box<dyn Reader>, sqlx::Error> {
    with_store!(database, |store| {
        let mut connection = store.pool().acquire().await?.detach();
        connection.execute(database.backend().facts().read_only).await?;
        Ok(Box::new(connection))
    })
}

/// A connection to any database.
#[async_trait]
trait Reader: Send {
    async fn columns(&mut self, query: &str) -> Result<usize, sqlx::Error>;

    fn rows(&mut self, sql: &str) -> Rows<'_>;

    async fn disconnect(self: Box<Self>);
}

#[async_trait]
impl<C, D> Reader for C
where
    C: Connection<Database = D> + 'static,
    D: sqlx::Database<Arguments: IntoArguments<D>> + HasStatementCache,
    for<'c> &'c mut C: Executor<'c, Database = D>,
    (Option<Vec<u8>>,): for<'r> FromRow<'r, D::Row>,
{
    async fn columns(&mut self, query: &str) -> Result<usize, sqlx::Error> {
        Ok(self.prepare(AssertSqlSafe(query.to_owned()).into_sql_str()).await?.columns().len())
    }

    fn rows(&mut self, sql: &str) -> Rows<'_> {
        sqlx::query_scalar(AssertSqlSafe(sql.to_owned())).persistent(false).fetch(self)
    }

    async fn disconnect(self: Box<Self>) {
        // Nothing was written, so an error is not actionable.
        let _ = self.close().await;
    }
}

fn query_error(option: &'static str) -> impl FnOnce(sqlx::Error) -> CommandError {
    CommandError::context_or(format!("failed to run the query in {option}"), QUERY_ADVICE)
}
