//! `OutboxAdmin` for SQLite.

use aftercommit_core::{Message, StoreError};
use aftercommit_outbox::OutboxAdmin;
use aftercommit_outbox::admin::{Batch, Entry, Filter, Group};
use async_trait::async_trait;
use sqlx::QueryBuilder;
use sqlx::sqlite::{Sqlite, SqliteRow};

use super::SqliteOutbox;
use crate::outbox_admin::{Action, Dialect, Statement, group, row_limit};
use crate::outbox_row::{EventRow as _, claimed, entry};

const DIALECT: Dialect = Dialect {
    now: "strftime('%Y-%m-%dT%H:%M:%fZ', 'now')",
    age: "((julianday('now') - julianday(occurred_at)) * 86400.0)",
    least: "min",
    bigint: "bigint",
    text: "text",
    lock: "",
};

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

#[async_trait]
impl OutboxAdmin for SqliteOutbox {
    async fn list(&self, filter: &Filter, limit: usize) -> Result<Vec<Entry>, StoreError> {
        self.fetch("listing events", |statement| statement.list(filter, row_limit(limit)), entry).await
    }

    async fn list_scheduled(&self, filter: &Filter, limit: usize) -> Result<Vec<Entry>, StoreError> {
        self.fetch(
            "listing scheduled events",
            |statement| statement.list_scheduled(filter, row_limit(limit)),
            entry,
        )
        .await
    }

    async fn show(&self, id: &str) -> Result<Option<(Entry, Message)>, StoreError> {
        let with_message = |row: &SqliteRow| Ok((entry(row)?, claimed(row)?.1.outgoing().message));
        Ok(self.fetch("reading an event", |statement| statement.show(id), with_message).await?.pop())
    }

    async fn retry(&self, batch: &Batch) -> Result<Vec<Entry>, StoreError> {
        self.change("retrying events", Action::Retry, batch).await
    }

    async fn discard(&self, batch: &Batch) -> Result<Vec<Entry>, StoreError> {
        self.change("discarding events", Action::Discard, batch).await
    }

    async fn stats(&self, filter: &Filter) -> Result<Vec<Group>, StoreError> {
        let read = |row: &SqliteRow| group(row, row.text("destination")?.unwrap_or_default());
        self.fetch("counting events", |statement| statement.stats(filter), read).await
    }
}
