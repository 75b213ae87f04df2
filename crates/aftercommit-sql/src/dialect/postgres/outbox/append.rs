//! Appends, schedules and cancels events in the caller's transaction. Any number of events take one statement.

use std::time::SystemTime;

use aftercommit_core::StoreError;
use aftercommit_core::handling::record_append;
use aftercommit_outbox::{Cancellation, Event};
use sqlx::SqlStr;
use sqlx::postgres::{PgArguments, PgConnection, PgTransactionManager, Postgres};
use sqlx::query::Query;
use sqlx_core::transaction::TransactionManager;
use time::OffsetDateTime;

use super::super::fault;
use super::super::installation::Installation;
use super::PgOutbox;
use crate::encode::{encode_headers, encode_not_before};
use crate::row::not_in_transaction;
use crate::scheduler::missed;

impl PgOutbox {
    pub(super) async fn append_events(
        &self,
        db: &mut PgConnection,
        events: &[Event],
    ) -> Result<(), StoreError> {
        record_append();
        let installed = self.inbox.installation_on(db).await?;
        let sql = installed.outbox.append.of(events);
        let insert = self.insert(db, sql.clone(), events)?;
        execute(db, "appending events", insert).await.map(drop)
    }

    pub(super) async fn schedule_events(
        &self,
        db: &mut PgConnection,
        events: &[Event],
        not_before: SystemTime,
    ) -> Result<Option<String>, StoreError> {
        const CALL: &str = "scheduling events";
        let installed = self.inbox.installation_on(db).await?;
        let sql = installed.outbox.schedule.of(events);
        let insert = self.insert(db, sql.clone(), events)?.bind(encode_not_before(events, not_before)?);
        let ids: Vec<_> = events.iter().map(|event| event.id().as_str()).collect();
        if let Some(used) = find(db, CALL, &installed, &ids).await? {
            return Ok(Some(used));
        }
        execute(db, CALL, insert).await?;
        Ok(None)
    }

    /// The lookup is a second statement, so that it sees a move or a cancellation for which the first has waited. Neither is
    /// prepared, because a plan for an empty table would go on scanning it.
    pub(super) async fn cancel_event(
        &self,
        db: &mut PgConnection,
        id: &str,
    ) -> Result<Cancellation, StoreError> {
        const CALL: &str = "cancelling an event";
        let installed = self.inbox.installation_on(db).await?;
        let delete = sqlx::query(installed.outbox.cancel.clone()).bind(id).persistent(false);
        if execute(db, CALL, delete).await? > 0 {
            return Ok(Cancellation::Cancelled);
        }
        Ok(missed(find(db, CALL, &installed, &[id]).await?.as_ref()))
    }

    fn insert(
        &self,
        db: &PgConnection,
        sql: SqlStr,
        events: &[Event],
    ) -> Result<Query<'static, Postgres, PgArguments>, StoreError> {
        if PgTransactionManager::get_transaction_depth(db) == 0 {
            return Err(not_in_transaction());
        }
        let mut columns = Columns::default();
        for event in events {
            columns.push(event)?;
        }
        Ok(sqlx::query(sql)
            .bind(columns.event_id)
            .bind(columns.aggregate_id)
            .bind(columns.sequence)
            .bind(columns.event_type)
            .bind(columns.schema_version)
            .bind(columns.trace_id)
            .bind(columns.correlation_id)
            .bind(columns.destination)
            .bind(columns.routing_key)
            .bind(columns.partition_key)
            .bind(columns.headers)
            .bind(columns.native)
            .bind(columns.payload)
            .bind(columns.occurred_at)
            .persistent(self.inbox.options().named_statements))
    }
}

/// Returns the number of affected rows.
async fn execute(
    db: &mut PgConnection,
    call: &'static str,
    query: Query<'_, Postgres, PgArguments>,
) -> Result<u64, StoreError> {
    let result = query.execute(db).await;
    Ok(result.map_err(|source| fault::statement_error(call, source))?.rows_affected())
}

/// Returns one of the ids that the outbox has.
async fn find(
    db: &mut PgConnection,
    call: &'static str,
    installed: &Installation,
    ids: &[&str],
) -> Result<Option<String>, StoreError> {
    let query = sqlx::query_scalar(installed.outbox.find.clone()).bind(ids).persistent(false);
    let found = query.fetch_optional(db).await;
    found.map_err(|source| fault::statement_error(call, source))
}

#[derive(Default)]
struct Columns<'a> {
    event_id: Vec<&'a str>,
    aggregate_id: Vec<Option<&'a str>>,
    sequence: Vec<Option<i64>>,
    event_type: Vec<Option<&'a str>>,
    schema_version: Vec<Option<&'a str>>,
    trace_id: Vec<Option<&'a str>>,
    correlation_id: Vec<Option<String>>,
    destination: Vec<&'a str>,
    routing_key: Vec<&'a str>,
    partition_key: Vec<Option<&'a [u8]>>,
    headers: Vec<Option<String>>,
    native: Vec<Option<String>>,
    payload: Vec<Option<&'a [u8]>>,
    occurred_at: Vec<Option<OffsetDateTime>>,
}

impl<'a> Columns<'a> {
    fn push(&mut self, event: &'a Event) -> Result<(), StoreError> {
        let message = event.message();
        let (headers, native) = encode_headers(event)?;
        self.event_id.push(event.id().as_str());
        self.aggregate_id.push(message.aggregate_id.as_deref());
        self.sequence.push(event.sequence());
        self.event_type.push(message.event_type.as_deref());
        self.schema_version.push(message.schema_version.as_deref());
        self.trace_id.push(message.trace_id.as_deref());
        self.correlation_id.push(event.inherited_correlation_id());
        self.destination.push(&event.destination().name);
        self.routing_key.push(&event.destination().routing_key);
        self.partition_key.push(message.key.as_deref());
        self.headers.push(headers);
        self.native.push(native);
        self.payload.push(message.body.as_deref());
        self.occurred_at.push(message.occurred_at);
        Ok(())
    }
}
