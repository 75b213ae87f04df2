//! `OutboxAdmin` for MySQL.

use aftercommit_core::{Fault, Message, StoreError};
use aftercommit_inbox::InboxStore as _;
use aftercommit_outbox::admin::{Batch, Entry, Group};
use sqlx::QueryBuilder;
use sqlx::mysql::{MySql, MySqlRow};

use super::super::fault;
use super::super::syntax::{self, NOW, text};
use super::MySqlOutbox;
use crate::dialect::forwarding::impl_outbox_admin;
use crate::executor::{Durability, Executor as _, list};
use crate::outbox_admin::{Action, Dialect, Statement, group};
use crate::outbox_row::{EventRow as _, claimed, entry};

const DIALECT: Dialect = Dialect {
    now: NOW,
    age: "(timestampdiff(MICROSECOND, occurred_at, utc_timestamp(6)) / 1e6)",
    least: "least",
    bigint: "SIGNED",
    text: "BINARY",
    lock: " FOR UPDATE SKIP LOCKED",
};

type Read<T> = fn(&MySqlRow) -> Result<T, sqlx::Error>;

fn decode<T>(call: &'static str, rows: &[MySqlRow], read: Read<T>) -> Result<Vec<T>, StoreError> {
    rows.iter()
        .map(read)
        .collect::<Result<_, _>>()
        .map_err(|source| fault::with_fault(Fault::Schema, call, source))
}

impl_outbox_admin!(MySqlOutbox, entry, with_message, counts);

impl MySqlOutbox {
    fn statement(&self) -> Statement<'_, MySql> {
        Statement::new(&self.inbox.0.tables, &DIALECT)
    }

    async fn fetch<T>(
        &self,
        call: &'static str,
        compose: impl FnOnce(Statement<'_, MySql>) -> QueryBuilder<MySql> + Send,
        read: Read<T>,
    ) -> Result<Vec<T>, StoreError> {
        let mut query = compose(self.statement());
        let mut session = self.inbox.open().await?;
        let rows = session.write_query(call, query.build()).await?;
        session.commit(call, Durability::Unsynced).await?;
        decode(call, &rows, read)
    }

    async fn change(
        &self,
        call: &'static str,
        action: Action,
        batch: &Batch,
    ) -> Result<Vec<Entry>, StoreError> {
        let mut session = self.inbox.open().await?;
        let ids = session.write_query(call, self.statement().batch_ids(action, batch).build()).await?;
        let ids = decode(call, &ids, |row| Ok(text(&row.text("event_id")?.unwrap_or_default())))?;
        let mut sql = self
            .statement()
            .entries(&format!("event_id IN ({})", list(&ids)), action == Action::Retry && !batch.dry_run);
        if action != Action::Retry && !batch.dry_run {
            sql = format!("{sql}; {}", syntax::DIALECT.delete("{events}", "by_id", "event_id", ids));
        }
        let mut changed = decode(call, &session.write_and_commit(call, &sql).await?, entry)?;
        changed.sort_unstable_by_key(|entry| entry.position);
        Ok(changed)
    }
}

fn with_message(row: &MySqlRow) -> Result<(Entry, Message), sqlx::Error> {
    Ok((entry(row)?, claimed(row)?.1.outgoing().message))
}

fn counts(row: &MySqlRow) -> Result<Group, sqlx::Error> {
    group(row, row.text("destination")?.unwrap_or_default())
}
