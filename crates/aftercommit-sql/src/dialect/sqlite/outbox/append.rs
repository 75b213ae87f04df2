//! Appends, schedules and cancels events in the caller's transaction.

use std::path::PathBuf;
use std::time::SystemTime;

use aftercommit_core::StoreError;
use aftercommit_outbox::{Cancellation, Event};
use sqlx::AssertSqlSafe;
use sqlx::sqlite::{SqliteConnection, SqliteTransactionManager};
use sqlx_core::transaction::TransactionManager;

use super::super::fault;
use super::super::file::database_path;
use super::SqliteOutbox;
use super::statements::Statements;
use crate::outbox_sql::Statement;
use crate::row::not_in_transaction;
use crate::scheduler::missed;

impl SqliteOutbox {
    pub(super) async fn append_events(
        &self,
        db: &mut SqliteConnection,
        events: &[Event],
    ) -> Result<(), StoreError> {
        require_transaction(db)?;
        for event in events {
            execute(db, "appending events", self.sql.producer.append(event)?).await?;
        }
        Ok(())
    }

    pub(super) async fn schedule_events(
        &self,
        db: &mut SqliteConnection,
        events: &[Event],
        not_before: SystemTime,
    ) -> Result<Option<String>, StoreError> {
        const CALL: &str = "scheduling events";
        require_transaction(db)?;
        let statements: Result<Vec<_>, _> =
            events.iter().map(|event| self.sql.producer.schedule(event, not_before)).collect();
        // A deferred transaction that has read fails at once if there is another writer, whatever its busy timeout.
        if !events.is_empty()
            && let Err(source) = sqlx::query(self.sql.lock.clone()).execute(&mut *db).await
        {
            return Err(error(db, CALL, source).await);
        }
        for event in events {
            if let Some(used) = find(db, CALL, &self.sql, event.id().as_str()).await? {
                return Ok(Some(used));
            }
        }
        for statement in statements? {
            execute(db, CALL, statement).await?;
        }
        Ok(None)
    }

    pub(super) async fn cancel_event(
        &self,
        db: &mut SqliteConnection,
        id: &str,
    ) -> Result<Cancellation, StoreError> {
        const CALL: &str = "cancelling an event";
        if execute(db, CALL, self.sql.producer.cancel(id)).await? > 0 {
            return Ok(Cancellation::Cancelled);
        }
        Ok(missed(find(db, CALL, &self.sql, id).await?.as_ref()))
    }
}

fn require_transaction(db: &SqliteConnection) -> Result<(), StoreError> {
    if SqliteTransactionManager::get_transaction_depth(db) == 0 { Err(not_in_transaction()) } else { Ok(()) }
}

/// Returns the number of affected rows.
async fn execute(
    db: &mut SqliteConnection,
    call: &'static str,
    statement: Statement,
) -> Result<u64, StoreError> {
    let query = statement
        .text
        .into_iter()
        .fold(sqlx::query(AssertSqlSafe(statement.sql)), |query, text| query.bind(text));
    let query = statement.binary.into_iter().fold(query, |query, bytes| query.bind(bytes));
    match query.execute(&mut *db).await {
        Ok(result) => Ok(result.rows_affected()),
        Err(source) => Err(error(db, call, source).await),
    }
}

/// Returns the id if the outbox has it.
async fn find(
    db: &mut SqliteConnection,
    call: &'static str,
    sql: &Statements,
    id: &str,
) -> Result<Option<String>, StoreError> {
    match sqlx::query_scalar(sql.find.clone()).bind(id).fetch_optional(&mut *db).await {
        Ok(found) => Ok(found),
        Err(source) => Err(error(db, call, source).await),
    }
}

async fn error(db: &mut SqliteConnection, call: &'static str, source: sqlx::Error) -> StoreError {
    let file = database_path(db).await.ok().flatten().unwrap_or_else(PathBuf::new);
    fault::error(&file, fault::of_own(&source), call, source)
}
