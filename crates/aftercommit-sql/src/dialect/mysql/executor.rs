//! Transactions of the store's own statements, and [`Executor`] for MySQL.

use std::time::Instant;

use aftercommit_core::{Fault, StoreError};
use async_trait::async_trait;
use sqlx::AssertSqlSafe;
use sqlx::mysql::{MySql, MySqlArguments, MySqlRow};
use sqlx::query::Query;

use super::driver::decode;
use super::inbox::MySqlInbox;
use super::session::MySqlSession;
use super::syntax::{DIALECT, NO_OP};
use super::{fault, liveness, packet};
use crate::executor::{Database, Dialect, Durability, Executor, Row, Value, bind};
use crate::liveness::{LivenessLock, LockId, select_free};
use crate::session::Phase;
use crate::sharing::Sharing;
use crate::timeout::with_timeout;

/// The purpose of the lock that [`Database::writer`] releases.
pub(super) const WRITER_LOCK: &str = "scheduler";

/// How often a transaction that is one query runs again after a deadlock.
const DEADLOCK_RETRIES: usize = 3;

/// Replaces each `$n` with `?`, and returns the values in that order. Text is sent as bytes, which the server does not convert.
fn positional(sql: &str, values: &[Value]) -> (String, Vec<Value>) {
    let mut parts = sql.split('$');
    let mut replaced = parts.next().unwrap_or_default().to_owned();
    let mut ordered = Vec::new();
    for part in parts {
        let (number, rest) = part.split_at(part.find(|c: char| !c.is_ascii_digit()).unwrap_or(part.len()));
        let value = number.parse::<usize>().ok().and_then(|number| values.get(number.checked_sub(1)?));
        ordered.extend(value.cloned().map(|value| match value {
            Value::Text(text) => Value::Bytes(text.map(Into::into)),
            other => other,
        }));
        replaced.extend(["?", rest]);
    }
    (replaced, ordered)
}

impl MySqlSession {
    /// Runs statements and commits them, in one round trip. A client that freezes then holds no lock. The session stays usable after
    /// an error, unless the connection is lost.
    pub(super) async fn script(
        &mut self,
        call: &'static str,
        statements: &str,
    ) -> Result<Vec<Row>, StoreError> {
        self.phase.expect(&[Phase::Idle], call)?;
        self.try_script(statements).await.map_err(|source| fault::error(call, source))
    }

    /// [`script`](Self::script) on an idle session, with the driver's error.
    pub(super) async fn try_script(&mut self, statements: &str) -> Result<Vec<Row>, sqlx::Error> {
        let shared = &self.shared;
        let mut retries = 0;
        let sql = format!("{}; {}; {}", shared.sql.begin, shared.tables.fill(statements), shared.sql.commit);
        loop {
            let response = self.send(sql.clone()).await;
            let failure =
                response.as_ref().err().map(|error| (fault::number(error), fault::of_statement(error)));
            let is_usable = match failure {
                None => true,
                Some((_, Fault::Unavailable)) => false,
                Some(_) => self.send(self.shared.sql.rollback.clone()).await.is_ok(),
            };
            self.phase = if is_usable { Phase::Idle } else { Phase::Dead };
            let is_deadlock = matches!(failure, Some((Some(fault::DEADLOCK), _)));
            let may_retry = is_usable && is_deadlock && retries < DEADLOCK_RETRIES;
            if !may_retry {
                return response.and_then(decode);
            }
            retries += 1;
        }
    }

    /// Runs statements in a write transaction, which the first call begins.
    pub(super) async fn write_rows(
        &mut self,
        call: &'static str,
        statements: &str,
    ) -> Result<Vec<MySqlRow>, StoreError> {
        self.phase.expect(&[Phase::Idle, Phase::Open], call)?;
        let mut sql = self.shared.tables.fill(statements);
        if self.phase == Phase::Idle {
            sql = format!("{}; {sql}", self.shared.sql.begin);
        }
        let response = self.send(sql).await;
        self.finish_call(call, response, Phase::Open)
    }

    /// The same for a statement with parameters, whose table names are filled in.
    async fn write_query(
        &mut self,
        call: &'static str,
        query: Query<'_, MySql, MySqlArguments>,
    ) -> Result<Vec<MySqlRow>, StoreError> {
        if self.phase != Phase::Open {
            self.write_rows(call, NO_OP).await?;
        }
        let response = with_timeout(self.start_call(), query.persistent(false).fetch_all(self.conn())).await;
        self.finish_call(call, response, Phase::Open)
    }

    /// Runs the last statements of a write transaction and commits it, in one round trip.
    pub(super) async fn write_and_commit(
        &mut self,
        call: &'static str,
        statements: &str,
    ) -> Result<Vec<MySqlRow>, StoreError> {
        let mut sql = format!("{statements}; {}", self.shared.sql.commit);
        if self.is_writer {
            sql = format!("{sql}; DO release_lock({})", self.shared.lock_name(WRITER_LOCK));
        }
        let rows = self.write_rows(call, &sql).await?;
        self.phase = Phase::Idle;
        Ok(rows)
    }

    /// MySQL syncs every commit, but one that an acknowledgement follows also checks that it still does.
    fn before_commit(&self, durability: Durability) -> String {
        if durability == Durability::Full {
            self.shared.sql.require_durable.clone()
        } else {
            NO_OP.to_owned()
        }
    }
}

#[async_trait]
impl Executor for MySqlSession {
    fn dialect(&self) -> &'static Dialect {
        &DIALECT
    }

    async fn read(&mut self, call: &'static str, sql: &str) -> Result<Vec<Row>, StoreError> {
        self.script(call, sql).await
    }

    async fn write(
        &mut self,
        call: &'static str,
        sql: &str,
        values: &[Value],
    ) -> Result<Vec<Row>, StoreError> {
        self.phase.expect(&[Phase::Idle, Phase::Open], call)?;
        let rows = if values.is_empty() {
            self.write_rows(call, sql).await?
        } else {
            let (sql, values) = positional(sql, values);
            let bytes = values
                .iter()
                .map(|value| if let Value::Bytes(Some(bytes)) = value { bytes.len() } else { 0 })
                .sum();
            let phase = self.phase;
            let limit = self.start_call();
            // As on a full disk, the message waits for the operator.
            let checked =
                tokio::time::timeout(limit, packet::check(self.conn(), call, bytes, Fault::Full)).await;
            let timed_out =
                |_| StoreError::new(Fault::Unavailable, format!("{call} failed: the server did not respond"));
            self.phase.finish(checked.map_err(timed_out).flatten(), phase)?;
            let query = sqlx::query(AssertSqlSafe(self.shared.tables.fill(&sql)));
            self.write_query(call, bind(query, &values)).await?
        };
        self.finish_call(call, decode(rows), Phase::Open)
    }

    async fn autocommit(
        &mut self,
        call: &'static str,
        sql: &str,
        _: Durability,
    ) -> Result<Vec<Row>, StoreError> {
        self.script(call, sql).await
    }

    async fn commit(&mut self, call: &'static str, durability: Durability) -> Result<(), StoreError> {
        self.phase.expect(&[Phase::Open], call)?;
        let started = Instant::now();
        self.write_and_commit(call, &self.before_commit(durability)).await?;
        if durability == Durability::Full { self.confirm_commit(started).await } else { Ok(()) }
    }

    async fn confirm_records(&mut self) -> Result<(), StoreError> {
        self.confirm_duplicate().await
    }
}

#[async_trait]
impl Database for MySqlInbox {
    fn dialect(&self) -> &'static Dialect {
        &DIALECT
    }

    fn sharing(&self) -> &Sharing {
        &self.0.sharing
    }

    fn liveness_lock(&self, id: LockId) -> LivenessLock {
        liveness::hold(&self.0.pool, id)
    }

    async fn free_locks(&self, ids: &[LockId]) -> Result<Vec<LockId>, StoreError> {
        select_free(self, ids, liveness::is_free).await
    }

    async fn check_as_worker(&self) -> Result<(), StoreError> {
        aftercommit_inbox::InboxStore::check(self).await
    }

    async fn change(
        &self,
        call: &'static str,
        sql: &str,
        durability: Durability,
    ) -> Result<Vec<Row>, StoreError> {
        let mut session = self.open_in_turn().await?;
        session.script(call, &format!("{sql}; {}", session.before_commit(durability))).await
    }

    async fn select(&self, call: &'static str, sql: &str) -> Result<Vec<Row>, StoreError> {
        self.open_in_turn().await?.read(call, sql).await
    }

    async fn executor(&self) -> Result<Box<dyn Executor>, StoreError> {
        Ok(Box::new(self.open_in_turn().await?))
    }

    /// Its commit releases [`WRITER_LOCK`], because MySQL has no lock that ends with a transaction.
    async fn writer(&self) -> Result<Box<dyn Executor>, StoreError> {
        let mut session = self.open_in_turn().await?;
        session.is_writer = true;
        Ok(Box::new(session))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn numbered_parameters_are_repeated_in_the_order_of_their_use() {
        let values = Vec::from_iter((1..=10).map(|number| Value::Int(Some(number))));
        let (sql, ordered) = positional("VALUES ($10, $1) UPDATE a = $10", &values);
        assert_eq!(sql, "VALUES (?, ?) UPDATE a = ?");
        assert_eq!(ordered, [10, 1, 10].map(|number| Value::Int(Some(number))));
    }
}
