//! `OutboxAdmin` for SQLite.

use aftercommit_core::{Message, StoreError};
use aftercommit_outbox::admin::{Batch, Entry, Group};
use sqlx::QueryBuilder;
use sqlx::sqlite::{Sqlite, SqliteRow};

use super::SqliteOutbox;
use crate::dialect::forwarding::impl_outbox_admin;
use crate::outbox_admin::{Action, Dialect, Statement, group};
use crate::outbox_row::{EventRow as _, claimed, entry};

const DIALECT: Dialect = Dialect {
    now: "strftime('%Y-%m-%dT%H:%M:%fZ', 'now')",
    age: "((julianday('now') - julianday(occurred_at)) * 86400.0)",
    least: "min",
    bigint: "bigint",
    text: "text",
    lock: "",
};

impl_outbox_admin!(SqliteOutbox, entry, with_message, counts);

impl SqliteOutbox {
    /// Runs a read-only statement without taking the write lock.
    async fn fetch<T>(
        &self,
        call: &'static str,
        compose: impl FnOnce(Statement<'_, Sqlite>) -> QueryBuilder<Sqlite> + Send,
        read: fn(&SqliteRow) -> Result<T, sqlx::Error>,
    ) -> Result<Vec<T>, StoreError> {
        let mut query = compose(Statement::new(&self.inbox.options().tables(), &DIALECT));
        let rows = query.build().fetch_all(self.inbox.pool()).await;
        let rows = rows.map_err(|source| self.inbox.error(call, source))?;
        let read: Result<_, _> = rows.iter().map(read).collect();
        read.map_err(|source| self.decode_error(call, source))
    }

    async fn change(
        &self,
        call: &'static str,
        action: Action,
        batch: &Batch,
    ) -> Result<Vec<Entry>, StoreError> {
        let compose = |statement: Statement<'_, Sqlite>| statement.change(action, batch, ("IN (", ")"));
        let mut changed = if batch.dry_run {
            self.fetch(call, compose, entry).await?
        } else {
            let mut query = compose(Statement::new(&self.inbox.options().tables(), &DIALECT));
            let rows = self.run(call, query.build()).await?;
            let read: Result<Vec<_>, _> = rows.iter().map(entry).collect();
            read.map_err(|source| self.decode_error(call, source))?
        };
        changed.sort_unstable_by_key(|entry| entry.position);
        Ok(changed)
    }
}

fn with_message(row: &SqliteRow) -> Result<(Entry, Message), sqlx::Error> {
    Ok((entry(row)?, claimed(row)?.1.outgoing().message))
}

fn counts(row: &SqliteRow) -> Result<Group, sqlx::Error> {
    group(row, row.text("destination")?.unwrap_or_default())
}
