//! Appends, schedules and cancels events in the caller's transaction.
//!
//! That usually runs at REPEATABLE READ, where a locking read of a missing row locks a gap. Two producers that did so and then inserted
//! would deadlock, so these statements lock only rows that exist.

use std::time::SystemTime;

use aftercommit_core::{Fault, StoreError};
use aftercommit_outbox::{Cancellation, Event};
use sqlx::mysql::MySqlConnection;
use sqlx::{AssertSqlSafe, Connection as _};

use super::super::driver::{decode, fetch};
use super::super::syntax::{NO_OP, text};
use super::super::{fault, packet};
use super::MySqlOutbox;
use crate::executor::{Row, list};
use crate::outbox_sql::Statement;
use crate::repeated::Target;
use crate::row::not_in_transaction;
use crate::scheduler::missed;

/// The limits of one INSERT, which must fit `max_allowed_packet`. A larger event has its own.
const MAX_ROWS: usize = 500;
const MAX_BYTES: usize = 1 << 20;

/// Fails outside a transaction. sqlx does not notice when the server ends one, after a deadlock or by an implicit commit, and an event
/// would then commit by itself.
const REQUIRE_TRANSACTION: &str = "SAVEPOINT aftercommit_append; RELEASE SAVEPOINT aftercommit_append";

/// Later than any time for which an event can be scheduled.
const PLACEHOLDER: &str = "'9999-12-31'";

impl MySqlOutbox {
    pub(super) async fn append_events(
        &self,
        db: &mut MySqlConnection,
        events: &[Event],
    ) -> Result<(), StoreError> {
        const CALL: &str = "appending events";
        let statements =
            events.iter().map(|event| self.statements.append_row(event)).collect::<Result<Vec<_>, _>>()?;
        self.fetch_in_transaction(db, CALL, NO_OP).await?;
        insert(db, CALL, &statements, self.statements.clause(Target::Events, events)).await
    }

    pub(super) async fn schedule_events(
        &self,
        db: &mut MySqlConnection,
        events: &[Event],
        time: SystemTime,
    ) -> Result<Option<String>, StoreError> {
        const CALL: &str = "scheduling events";
        let statements = events
            .iter()
            .map(|event| self.statements.schedule_row(event, time))
            .collect::<Result<Vec<_>, _>>()?;
        let used = self
            .fetch_in_transaction(db, CALL, &find(events.iter().map(|event| event.id().as_str())))
            .await?;
        if let Some(row) = used.first() {
            return Ok(Some(row.string(0)));
        }
        insert(db, CALL, &statements, self.statements.clause(Target::Scheduled, events)).await?;
        Ok(None)
    }

    /// The caller's snapshot may predate the event, so it cannot show that there is nothing to delete. Inserting a placeholder gives the
    /// locking statements a row in either case.
    pub(super) async fn cancel_event(
        &self,
        db: &mut MySqlConnection,
        id: &str,
    ) -> Result<Cancellation, StoreError> {
        const CALL: &str = "cancelling an event";
        if !(1..=255).contains(&id.len()) {
            return Ok(Cancellation::NotFound);
        }
        let failed = |source| fault::error(CALL, source);
        let row = format!("FROM {{scheduled}} WHERE event_id = {}", text(id));
        let sql = format!(
            "SELECT count(*) {row} LIMIT 1; \
             INSERT INTO {{scheduled}} (event_id, destination, not_before) VALUES ({}, x'', {PLACEHOLDER}) \
             ON DUPLICATE KEY UPDATE not_before = not_before; \
             SELECT not_before < {PLACEHOLDER} {row} LIMIT 1 FOR UPDATE; DELETE {row}",
            text(id)
        );
        // A savepoint in the caller's transaction. Without one, it keeps the placeholder from being committed.
        let mut transaction = db.begin().await.map_err(failed)?;
        let rows =
            fetch(&mut transaction, self.inbox.0.tables.fill(&sql)).await.and_then(decode).map_err(failed)?;
        transaction.commit().await.map_err(failed)?;
        let [is_in_snapshot, is_deleted] =
            [0, 1].map(|index| rows.get(index).is_some_and(|row| row.is_true(0)));
        if is_deleted {
            return Ok(Cancellation::Cancelled);
        }
        // Only a locking read sees an event that a relay has moved since the snapshot.
        let sql = find([id]) + if is_in_snapshot { " LOCK IN SHARE MODE" } else { "" };
        let found = fetch(db, self.inbox.0.tables.fill(&sql)).await.and_then(decode).map_err(failed)?;
        Ok(missed(found.first().map(|row| row.string(0)).as_ref()))
    }

    async fn fetch_in_transaction(
        &self,
        db: &mut MySqlConnection,
        call: &'static str,
        sql: &str,
    ) -> Result<Vec<Row>, StoreError> {
        if !db.is_in_transaction() {
            return Err(not_in_transaction());
        }
        let rows = fetch(db, format!("{REQUIRE_TRANSACTION}; {}", self.inbox.0.tables.fill(sql)))
            .await
            .and_then(decode);
        rows.map_err(|source| match fault::number(&source) {
            Some(fault::NO_SUCH_SAVEPOINT) => StoreError::new(
                Fault::Refused,
                format!(
                    "{call} failed: the server has ended the transaction, after a deadlock or a statement that commits implicitly; \
                     begin a new one"
                ),
            ),
            _ => fault::error(call, source),
        })
    }
}

/// A query for one of the ids that the outbox has.
fn find<'a>(ids: impl IntoIterator<Item = &'a str>) -> String {
    format!("SELECT event_id FROM {{events}} WHERE event_id IN ({}) LIMIT 1", list(ids.into_iter().map(text)))
}

/// Runs statements that have the same SQL, as INSERTs of several rows that end with `clause`. Those get their positions in order.
async fn insert(
    db: &mut MySqlConnection,
    call: &'static str,
    statements: &[Statement],
    clause: &str,
) -> Result<(), StoreError> {
    let size = |row: &Statement| {
        row.text
            .iter()
            .flatten()
            .map(String::len)
            .chain(row.binary.iter().flatten().map(Vec::len))
            .sum::<usize>()
    };
    let largest = statements.iter().map(size).max().unwrap_or(0);
    for rows in statements.chunks((MAX_BYTES / largest.max(1)).clamp(1, MAX_ROWS)) {
        packet::check(db, call, rows.iter().map(size).sum(), Fault::Refused).await?;
        let sql = &rows[0].sql;
        let another = format!(", {}", sql.rsplit_once("VALUES ").unwrap_or_default().1);
        // The server limits the prepared statements of all connections together.
        let mut query =
            sqlx::query(AssertSqlSafe(format!("{sql}{}{clause}", another.repeat(rows.len() - 1))))
                .persistent(rows.len() == 1);
        for row in rows {
            // As bytes, which the server does not convert from the connection's character set.
            let texts = row.text.iter().map(|text| text.as_deref().map(str::as_bytes));
            query = texts
                .chain(row.binary.iter().map(Option::as_deref))
                .fold(query, |query, value| query.bind(value));
        }
        query.execute(&mut *db).await.map_err(|source| fault::error(call, source))?;
    }
    Ok(())
}
