//! Failures and starts: one short transaction each, on a session at rest.

use aftercommit_core::dead_letter::{MAX_ERROR, readable};
use aftercommit_core::{ConsumerName, MessageId};
use aftercommit_inbox::{Failures, StoreError};
use sqlx::Row;
use sqlx::query::Query;
use sqlx::sqlite::{Sqlite, SqliteArguments, SqliteRow};
use time::OffsetDateTime;

use super::session::{SqliteSession, json};
use super::{fault, standalone};
use crate::claimed::claim_results;

pub(super) async fn record_failure(
    session: &mut SqliteSession,
    consumer: &ConsumerName,
    id: &MessageId,
    error: &str,
) -> Result<Failures, StoreError> {
    const CALL: &str = "counting a failure";
    let query = sqlx::query(session.shared.sql.record_failure())
        .bind(consumer.as_str())
        .bind(id.as_str())
        .bind(readable(error, MAX_ERROR));
    let row = counted(session, CALL, query).await?;
    let failures = row.ok_or(sqlx::Error::RowNotFound).and_then(|row| {
        Ok(Failures {
            count: row.try_get::<i32, _>(0)?.unsigned_abs(),
            first_at: row.try_get::<OffsetDateTime, _>(1)?,
            last_at: row.try_get::<OffsetDateTime, _>(2)?,
        })
    });
    failures.map_err(|source| fault::error(&session.shared.file(), fault::of_own(&source), CALL, source))
}

pub(super) async fn record_start(
    session: &mut SqliteSession,
    consumer: &ConsumerName,
    id: &MessageId,
) -> Result<u32, StoreError> {
    const CALL: &str = "counting a start";
    let query = sqlx::query(session.shared.sql.record_start()).bind(consumer.as_str()).bind(id.as_str());
    // No row: the message is handled.
    let Some(row) = counted(session, CALL, query).await? else {
        return Ok(0);
    };
    let starts = row.try_get::<i32, _>(0).map(i32::unsigned_abs);
    starts.map_err(|source| fault::error(&session.shared.file(), fault::of_own(&source), CALL, source))
}

pub(super) async fn record_first_starts(
    session: &mut SqliteSession,
    consumer: &ConsumerName,
    ids: &[&MessageId],
) -> Result<Vec<bool>, StoreError> {
    const CALL: &str = "recording starts";
    let query = sqlx::query(session.shared.sql.record_first_starts()).bind(consumer.as_str()).bind(json(ids));
    let recorded: Result<_, _> =
        standalone::run(session, CALL, query).await?.iter().map(|row| row.try_get(0)).collect();
    let failed = |source| fault::error(&session.shared.file(), fault::of_own(&source), CALL, source);
    Ok(claim_results(ids, recorded.map_err(failed)?))
}

pub(super) async fn forget_starts(
    session: &mut SqliteSession,
    consumer: &ConsumerName,
    ids: &[&MessageId],
) -> Result<(), StoreError> {
    const CALL: &str = "forgetting starts";
    let query = sqlx::query(session.shared.sql.delete_starts()).bind(consumer.as_str()).bind(json(ids));
    if standalone::run(session, CALL, query).await?.len() == ids.len() {
        return Ok(());
    }
    let query = sqlx::query(session.shared.sql.forget_starts()).bind(consumer.as_str()).bind(json(ids));
    counted(session, CALL, query).await.map(drop)
}

pub(super) async fn forget(
    session: &mut SqliteSession,
    consumer: &ConsumerName,
    id: &MessageId,
) -> Result<(), StoreError> {
    let query = sqlx::query(session.shared.sql.forget()).bind(consumer.as_str()).bind(id.as_str());
    counted(session, "forgetting attempts", query).await.map(drop)
}

async fn counted(
    session: &mut SqliteSession,
    call: &'static str,
    query: Query<'_, Sqlite, SqliteArguments>,
) -> Result<Option<SqliteRow>, StoreError> {
    Ok(standalone::run(session, call, query).await?.pop())
}
