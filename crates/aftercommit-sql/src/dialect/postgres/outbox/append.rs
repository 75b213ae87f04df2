//! Appends any number of events with one statement, in the caller's transaction.

use aftercommit_core::StoreError;
use aftercommit_outbox::Event;
use sqlx::SqlStr;
use sqlx::postgres::{PgConnection, PgTransactionManager};
use sqlx_core::transaction::TransactionManager;
use time::OffsetDateTime;

use super::super::fault;
use crate::row::{encode_headers, not_in_transaction};

pub(super) async fn run(
    db: &mut PgConnection,
    sql: SqlStr,
    events: &[Event],
    named: bool,
) -> Result<(), StoreError> {
    if PgTransactionManager::get_transaction_depth(db) == 0 {
        return Err(not_in_transaction());
    }
    let mut columns = Columns::default();
    for event in events {
        columns.push(event)?;
    }
    let query = sqlx::query(sql)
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
        .persistent(named);
    let written = query.execute(db).await;
    written.map(drop).map_err(|source| fault::error(fault::of_statement(&source), "appending events", source))
}

#[derive(Default)]
struct Columns<'a> {
    event_id: Vec<&'a str>,
    aggregate_id: Vec<Option<&'a str>>,
    sequence: Vec<Option<i64>>,
    event_type: Vec<Option<&'a str>>,
    schema_version: Vec<Option<&'a str>>,
    trace_id: Vec<Option<&'a str>>,
    correlation_id: Vec<Option<&'a str>>,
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
        let (message, (headers, native)) = (event.message(), encode_headers(event)?);
        self.event_id.push(event.id().as_str());
        self.aggregate_id.push(message.aggregate_id.as_deref());
        self.sequence.push(event.sequence());
        self.event_type.push(message.event_type.as_deref());
        self.schema_version.push(message.schema_version.as_deref());
        self.trace_id.push(message.trace_id.as_deref());
        self.correlation_id.push(message.correlation_id.as_deref());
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
