//! Runs SQL without naming the database, so that the dialects share logic that takes several statements.
//!
//! The SQL still has the tables' placeholders. Without values it may hold several statements, whose rows are concatenated.

use std::time::Duration;

use aftercommit_core::{Fault, StoreError};
use aftercommit_inbox::driver::lease::LookupRequest;
use async_trait::async_trait;
use bytes::Bytes;
use sqlx::query::Query;
use sqlx::{Encode, Type};
use time::OffsetDateTime;

use crate::clock::parse_time;
use crate::liveness::{LivenessLock, LockId};
use crate::sharing::Sharing;
pub(crate) use crate::syntax::{Dialect, list, or_null};

/// Separates an outage, which would fail every further statement, from one statement's own result.
pub(crate) fn unless_unavailable<T>(
    result: Result<T, StoreError>,
) -> Result<Result<T, StoreError>, StoreError> {
    match result {
        Err(error) if error.fault() == Fault::Unavailable => Err(error),
        result => Ok(result),
    }
}

/// A store's pool.
#[async_trait]
pub(crate) trait Database: Send + Sync {
    fn dialect(&self) -> &'static Dialect;

    fn sharing(&self) -> &Sharing;

    /// Starts to take a lock that ends with this process.
    fn liveness_lock(&self, id: LockId) -> LivenessLock;

    /// Returns those of such locks that no process holds.
    async fn free_locks(&self, ids: &[LockId]) -> Result<Vec<LockId>, StoreError>;

    /// The store's `InboxStore::check`.
    async fn check_as_worker(&self) -> Result<(), StoreError>;

    /// Fails if row-level security may hide rows of this placeholder's table, which it does without an error. Only PostgreSQL has it.
    async fn require_all_rows(&self, _table: &'static str) -> Result<(), StoreError> {
        Ok(())
    }

    /// Runs SQL in a write transaction of its own.
    async fn change(
        &self,
        call: &'static str,
        sql: &str,
        durability: Durability,
    ) -> Result<Vec<Row>, StoreError> {
        let mut db = self.writer().await?;
        let rows = db.write(call, sql, &[]).await?;
        db.commit(call, durability).await.map(|()| rows)
    }

    /// As [`Executor::read`], on any connection.
    async fn select(&self, call: &'static str, sql: &str) -> Result<Vec<Row>, StoreError>;

    /// As [`select`](Self::select), for one of the many small queries that read a table in batches.
    async fn select_batch(&self, call: &'static str, sql: &str) -> Result<Vec<Row>, StoreError> {
        self.select(call, sql).await
    }

    /// Runs a cheap query without the server-side timeouts and planner settings, where those need further statements. After an error,
    /// use [`select`](Self::select) until it succeeds: the server may still be running this one.
    async fn select_unguarded(&self, call: &'static str, sql: &str) -> Result<Vec<Row>, StoreError> {
        self.select(call, sql).await
    }

    /// Runs one query that may read whole tables, with the planner's default settings. Its rows may have timestamp columns.
    async fn scan(&self, call: &'static str, sql: &str) -> Result<Vec<Row>, StoreError> {
        self.select(call, sql).await
    }

    async fn executor(&self) -> Result<Box<dyn Executor>, StoreError>;

    /// An executor for a write that may have to wait for a handler, which may itself need a connection.
    async fn writer(&self) -> Result<Box<dyn Executor>, StoreError> {
        self.executor().await
    }
}

/// What the dialects' outboxes provide.
#[async_trait]
pub(crate) trait OutboxExecutor: Send + Sync {
    fn database(&self) -> &dyn Database;

    /// Runs one INSERT or UPDATE, and commits it as durably as a claim.
    async fn write_durably(&self, call: &'static str, sql: &str) -> Result<(), StoreError>;

    /// Waits for the transactions that are moving events to queues. Only PostgreSQL has them.
    async fn wait_for_moves(&self) -> Result<(), StoreError> {
        Ok(())
    }

    /// Deletes the events that were published more than `age` ago, and before `time`.
    async fn delete_published(
        &self,
        time: Option<OffsetDateTime>,
        age: Duration,
        limit: usize,
    ) -> Result<usize, StoreError>;

    /// Runs one statement of an operator, which returns the events that it changes, and commits it durably.
    async fn change_events(
        &self,
        call: &'static str,
        sql: &str,
        values: &[Value],
    ) -> Result<Vec<Row>, StoreError> {
        let mut db = self.database().executor().await?;
        let rows = db.write(call, sql, values).await?;
        db.commit(call, Durability::Full).await.map(|()| rows)
    }
}

/// An idle session. After an error it must be dropped, which rolls back.
#[async_trait]
pub(crate) trait Executor: Send {
    fn dialect(&self) -> &'static Dialect;

    /// Runs a query outside a write transaction.
    async fn read(&mut self, call: &'static str, sql: &str) -> Result<Vec<Row>, StoreError>;

    /// Runs SQL in a write transaction, which the first call begins. Each statement sees what was committed before it.
    async fn write(
        &mut self,
        call: &'static str,
        sql: &str,
        values: &[Value],
    ) -> Result<Vec<Row>, StoreError>;

    async fn commit(&mut self, call: &'static str, durability: Durability) -> Result<(), StoreError>;

    /// Runs SQL and commits it in one round trip, so that a frozen client holds no lock. The session stays usable after an error,
    /// unless the connection is lost. A full commit is synced but not confirmed, so no acknowledgement may depend on it.
    async fn autocommit(
        &mut self,
        call: &'static str,
        sql: &str,
        durability: Durability,
    ) -> Result<Vec<Row>, StoreError>;

    /// A [`read`](Self::read) that leaves the session as usable as [`autocommit`](Self::autocommit) does.
    async fn read_and_recover(&mut self, call: &'static str, sql: &str) -> Result<Vec<Row>, StoreError> {
        self.autocommit(call, sql, Durability::Full).await
    }

    /// Runs a whole [lookup](crate::verifying::look_up) that clears no lease, if the session has a faster way than its plain statements.
    async fn look_up_prepared(
        &mut self,
        _request: &LookupRequest<'_>,
    ) -> Result<Option<Vec<Row>>, StoreError> {
        Ok(None)
    }

    /// Follows a [full](Durability::Full) commit that changed no row, and waits until the inbox records that it read are durable.
    async fn confirm_records(&mut self) -> Result<(), StoreError> {
        Ok(())
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Durability {
    /// As a handler's commit, so that an acknowledgement may follow.
    Full,
    /// For work that is repeated if a server crash loses it.
    Unsynced,
}

/// A parameter or a column. Booleans are integers, and so are times: see [`micros_of`](crate::clock::Clock::micros_of).
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Value {
    Int(Option<i64>),
    Text(Option<String>),
    Bytes(Option<Bytes>),
}

impl Value {
    pub(crate) fn time(time: OffsetDateTime) -> Self {
        Self::Int((time.unix_timestamp_nanos() / 1000).try_into().ok())
    }

    pub(crate) fn text(text: impl Into<String>) -> Self {
        Self::Text(Some(text.into()))
    }
}

pub(crate) fn bind<'q, DB: sqlx::Database>(
    query: Query<'q, DB, DB::Arguments>,
    values: &'q [Value],
) -> Query<'q, DB, DB::Arguments>
where
    Option<i64>: Encode<'q, DB> + Type<DB>,
    Option<&'q str>: Encode<'q, DB> + Type<DB>,
    Option<&'q [u8]>: Encode<'q, DB> + Type<DB>,
{
    values.iter().fold(query, |query, value| match value {
        Value::Int(value) => query.bind(*value),
        Value::Text(value) => query.bind(value.as_deref()),
        Value::Bytes(value) => query.bind(value.as_deref()),
    })
}

/// A result row. Its accessors return `None` for NULL.
#[derive(Debug)]
pub(crate) struct Row(pub(crate) Vec<Value>);

impl Row {
    #[cfg(any(feature = "sqlx-postgres", feature = "sqlx-sqlite"))]
    pub(crate) fn decode_all<R: sqlx::Row>(rows: Vec<R>) -> Result<Vec<Self>, sqlx::Error>
    where
        usize: sqlx::ColumnIndex<R>,
        bool: for<'r> sqlx::Decode<'r, R::Database>,
        i64: for<'r> sqlx::Decode<'r, R::Database>,
        OffsetDateTime: for<'r> sqlx::Decode<'r, R::Database>,
        String: for<'r> sqlx::Decode<'r, R::Database>,
        Vec<u8>: for<'r> sqlx::Decode<'r, R::Database>,
    {
        use sqlx::{TypeInfo as _, ValueRef as _};

        let column = |row: &R, index| {
            let raw = row.try_get_raw(index)?;
            Ok(match raw.type_info().name() {
                _ if raw.is_null() => Value::Int(None),
                "BOOL" => Value::Int(Some(row.try_get_unchecked::<bool, _>(index)?.into())),
                "INT4" | "INT8" | "INTEGER" => Value::Int(Some(row.try_get_unchecked(index)?)),
                // SQLite does not validate text that another program writes.
                "TEXT" => match row.try_get_unchecked(index) {
                    Ok(text) => Value::Text(Some(text)),
                    Err(_) => Value::Bytes(Some(row.try_get_unchecked::<Vec<u8>, _>(index)?.into())),
                },
                // The text format must be in UTC. sqlx cannot decode it without a fraction, but `time` can once its offset has minutes.
                "TIMESTAMPTZ" => match row.try_get_unchecked(index) {
                    Ok(time) => Value::time(time),
                    Err(_) => Value::text(row.try_get_unchecked::<String, _>(index)? + ":00"),
                },
                "BYTEA" | "BLOB" => Value::Bytes(Some(row.try_get_unchecked::<Vec<u8>, _>(index)?.into())),
                other => return Err(sqlx::Error::TypeNotFound { type_name: other.to_owned() }),
            })
        };
        rows.into_iter()
            .map(|row| (0..row.len()).map(|index| column(&row, index)).collect::<Result<_, _>>().map(Self))
            .collect()
    }

    pub(crate) fn int(&self, index: usize) -> Option<i64> {
        if let Value::Int(value) = self.0.get(index)? { *value } else { None }
    }

    /// NULL and negative numbers become 0.
    pub(crate) fn count(&self, index: usize) -> u64 {
        self.int(index).and_then(|count| count.try_into().ok()).unwrap_or(0)
    }

    /// A [count](Self::count) that saturates.
    pub(crate) fn small_count(&self, index: usize) -> u32 {
        self.count(index).try_into().unwrap_or(u32::MAX)
    }

    pub(crate) fn time(&self, index: usize) -> Option<OffsetDateTime> {
        if let Some(text) = self.text(index) {
            return parse_time(text);
        }
        OffsetDateTime::from_unix_timestamp_nanos(i128::from(self.int(index)?) * 1000).ok()
    }

    /// Empty for NULL.
    pub(crate) fn string(&self, index: usize) -> String {
        self.text(index).unwrap_or_default().to_owned()
    }

    pub(crate) fn is_true(&self, index: usize) -> bool {
        self.int(index) == Some(1)
    }

    pub(crate) fn text(&self, index: usize) -> Option<&str> {
        match self.0.get(index)? {
            Value::Text(value) => value.as_deref(),
            // MySQL's keys are binary.
            Value::Bytes(value) => std::str::from_utf8(value.as_deref()?).ok(),
            Value::Int(_) => None,
        }
    }

    pub(crate) fn bytes(&self, index: usize) -> Option<Bytes> {
        if let Value::Bytes(value) = self.0.get(index)? { value.clone() } else { None }
    }
}
