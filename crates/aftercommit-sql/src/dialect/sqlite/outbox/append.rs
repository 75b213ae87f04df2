//! Appends events in the caller's transaction.

use std::path::PathBuf;

use aftercommit_core::{Fault, StoreError};
use aftercommit_outbox::Event;
use sqlx::sqlite::{SqliteConnection, SqliteTransactionManager};
use sqlx_core::transaction::TransactionManager;
use time::format_description::well_known::Rfc3339;

use super::super::{fault, store};
use super::statements::Statements;
use crate::row::{encode_headers, not_in_transaction};

pub(super) async fn run(
    db: &mut SqliteConnection,
    sql: &Statements,
    events: &[Event],
) -> Result<(), StoreError> {
    if SqliteTransactionManager::get_transaction_depth(db) == 0 {
        return Err(not_in_transaction());
    }
    for event in events {
        write(db, sql, event).await?;
    }
    Ok(())
}

async fn write(db: &mut SqliteConnection, sql: &Statements, event: &Event) -> Result<(), StoreError> {
    let (message, (headers, native)) = (event.message(), encode_headers(event)?);
    let occurred_at = message.occurred_at.map(|at| at.format(&Rfc3339)).transpose().map_err(|error| {
        let what = format!("failed to format the timestamp of event {}", event.id());
        StoreError::new(Fault::Refused, what).with_source(error)
    })?;
    let query = sqlx::query(sql.append.clone())
        .bind(event.id().as_str())
        .bind(message.aggregate_id.as_deref())
        .bind(event.sequence())
        .bind(message.event_type.as_deref())
        .bind(message.schema_version.as_deref())
        .bind(message.trace_id.as_deref())
        .bind(message.correlation_id.as_deref())
        .bind(&event.destination().name)
        .bind(&event.destination().routing_key)
        .bind(message.key.as_deref())
        .bind(headers)
        .bind(native)
        .bind(message.body.as_deref())
        .bind(occurred_at);
    let Err(source) = query.execute(&mut *db).await else {
        return Ok(());
    };
    let file = store::file(db).await.ok().flatten().unwrap_or_else(PathBuf::new);
    Err(fault::error(&file, fault::of_own(&source), "appending events", source))
}
