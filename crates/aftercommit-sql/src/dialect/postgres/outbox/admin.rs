//! `OutboxAdmin` for PostgreSQL.

use aftercommit_core::{Destination, Fault, Message, StoreError};
use aftercommit_outbox::admin::{Batch, Entry, Group, Status};
use sqlx::postgres::{PgRow, Postgres};
use sqlx::{QueryBuilder, Row};

use super::super::fault;
use super::{PgOutbox, row};
use crate::dialect::forwarding::impl_outbox_admin;
use crate::outbox_admin::{Action, Dialect, Statement, group};

/// `ARRAY` evaluates the subquery once, up front, so that no more rows are locked than its limit.
const IN_SUBQUERY: (&str, &str) = ("= ANY (ARRAY(", "))");

const DIALECT: Dialect = Dialect {
    now: "now()",
    age: "extract(epoch FROM now() - occurred_at)::float8",
    least: "least",
    bigint: "bigint",
    text: "text",
    lock: " FOR UPDATE SKIP LOCKED",
};

impl_outbox_admin!(PgOutbox, entry, with_message, counts);

impl PgOutbox {
    /// Runs the statement that `compose` builds, and decodes each row.
    async fn fetch<T>(
        &self,
        call: &'static str,
        compose: impl FnOnce(Statement<'_, Postgres>) -> QueryBuilder<Postgres> + Send,
        read: fn(&PgRow) -> Result<T, sqlx::Error>,
    ) -> Result<Vec<T>, StoreError> {
        let installed = self.inbox.installation().await?;
        let mut query = compose(Statement::new(&installed.tables, &DIALECT));
        let rows = self.run(call, installed.sql.begin_durable.clone(), query.build()).await?;
        let read: Result<_, _> = rows.iter().map(read).collect();
        read.map_err(|source| fault::error(Fault::Schema, call, source))
    }

    async fn change(
        &self,
        call: &'static str,
        action: Action,
        batch: &Batch,
    ) -> Result<Vec<Entry>, StoreError> {
        let installed = self.inbox.installation().await?;
        let mut query = Statement::new(&installed.tables, &DIALECT).change(action, batch, IN_SUBQUERY);
        let rows = self
            .run_for_operator(call, query.build().persistent(self.inbox.options().named_statements))
            .await?;
        let changed: Result<Vec<_>, _> = rows.iter().map(entry).collect();
        let mut changed = changed.map_err(|source| fault::error(Fault::Schema, call, source))?;
        changed.sort_unstable_by_key(|entry| entry.position);
        Ok(changed)
    }
}

fn with_message(row: &PgRow) -> Result<(Entry, Message), sqlx::Error> {
    Ok((entry(row)?, row::read(row)?.outgoing().message))
}

fn counts(row: &PgRow) -> Result<Group, sqlx::Error> {
    group(row, row.try_get(0)?)
}

fn entry(row: &PgRow) -> Result<Entry, sqlx::Error> {
    let status = Status::of(row.try_get("status")?).ok_or(sqlx::Error::RowNotFound)?;
    let destination =
        Destination { name: row.try_get("destination")?, routing_key: row.try_get("routing_key")? };
    let mut entry = Entry::new(row.try_get::<String, _>("event_id")?, status, destination);
    entry.event_type = row.try_get("event_type")?;
    entry.aggregate_id = row.try_get("aggregate_id")?;
    entry.sequence = row.try_get("sequence")?;
    entry.occurred_at = row.try_get("occurred_at")?;
    entry.attempts = row.try_get::<i32, _>("attempts")?.unsigned_abs();
    entry.claims = row.try_get::<i32, _>("claims")?.unsigned_abs();
    entry.last_error = row.try_get("last_error")?;
    entry.next_attempt_at = row.try_get("next_attempt_at")?;
    entry.held_by = row.try_get("claim_token")?;
    entry.held_until = row.try_get("locked_until")?;
    entry.published_at = row.try_get("published_at")?;
    entry.waits_for = row.try_get("waits_for")?;
    entry.holds_up = row.try_get("holds_up")?;
    entry.size = row.try_get::<Option<i64>, _>("size")?.map(i64::unsigned_abs);
    entry.position = row.try_get("position")?;
    Ok(entry)
}
