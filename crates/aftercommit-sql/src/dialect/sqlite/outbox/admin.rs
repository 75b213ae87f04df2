//! `OutboxAdmin` for SQLite.

use aftercommit_core::{Destination, Message, StoreError};
use aftercommit_outbox::OutboxAdmin;
use aftercommit_outbox::admin::{Batch, Entry, Filter, Group, Status};
use async_trait::async_trait;
use sqlx::sqlite::{Sqlite, SqliteRow};
use sqlx::{QueryBuilder, Row};

use super::{SqliteOutbox, row};
use crate::outbox_admin::{Action, Dialect, Statement, group, row_limit};

const DIALECT: Dialect = Dialect {
    now: "strftime('%Y-%m-%dT%H:%M:%fZ', 'now')",
    age: "((julianday('now') - julianday(occurred_at)) * 86400.0)",
    least: "min",
    in_subquery: ("IN (", ")"),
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
        let compose = |statement: Statement<'_, Sqlite>| statement.change(action, batch);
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
        let with_message = |row: &SqliteRow| Ok((entry(row)?, row::read(row)?.1.outgoing().message));
        Ok(self.fetch("reading an event", |statement| statement.show(id), with_message).await?.pop())
    }

    async fn retry(&self, batch: &Batch) -> Result<Vec<Entry>, StoreError> {
        self.change("retrying events", Action::Retry, batch).await
    }

    async fn discard(&self, batch: &Batch) -> Result<Vec<Entry>, StoreError> {
        self.change("discarding events", Action::Discard, batch).await
    }

    async fn stats(&self, filter: &Filter) -> Result<Vec<Group>, StoreError> {
        let read = |row: &SqliteRow| group(row, row::text(row, "destination")?.unwrap_or_default());
        self.fetch("counting events", |statement| statement.stats(filter), read).await
    }
}

fn entry(row: &SqliteRow) -> Result<Entry, sqlx::Error> {
    let text = |column| row::text(row, column);
    let time = |column| row::time(row, column);
    let count = |column| Ok::<_, sqlx::Error>(row.try_get::<i64, _>(column)?.try_into().unwrap_or(u32::MAX));
    let status = text("status")?.as_deref().and_then(Status::of).ok_or(sqlx::Error::RowNotFound)?;
    let destination = Destination {
        name: text("destination")?.unwrap_or_default(),
        routing_key: text("routing_key")?.unwrap_or_default(),
    };
    let mut entry = Entry::new(text("event_id")?.unwrap_or_default(), status, destination);
    entry.event_type = text("event_type")?;
    entry.aggregate_id = text("aggregate_id")?;
    entry.sequence = row.try_get("sequence")?;
    entry.occurred_at = time("occurred_at")?;
    entry.attempts = count("attempts")?;
    entry.claims = count("claims")?;
    entry.last_error = text("last_error")?;
    entry.next_attempt_at = time("next_attempt_at")?;
    entry.held_by = text("claim_token")?;
    entry.held_until = time("locked_until")?;
    entry.published_at = time("published_at")?;
    entry.waits_for = text("waits_for")?;
    entry.holds_up = text("holds_up")?;
    entry.size = row.try_get::<Option<i64>, _>("size")?.map(i64::unsigned_abs);
    entry.position = row.try_get("position")?;
    Ok(entry)
}
