//! Failures and starts: one short transaction each, on a session at rest.

use aftercommit_core::dead_letter::{MAX_ERROR, readable};
use aftercommit_core::{ConsumerName, MessageId};
use aftercommit_inbox::{Failures, StoreError};
use sqlx::Row;
use sqlx::postgres::{PgArguments, PgRow, Postgres};
use sqlx::query::Query;
use time::OffsetDateTime;

use super::session::{PgSession, texts};
use super::statements::Sql;
use super::{fault, standalone};
use crate::claimed::claim_results;

pub(super) async fn record_failure(
    session: &mut PgSession,
    consumer: &ConsumerName,
    id: &MessageId,
    error: &str,
) -> Result<Failures, StoreError> {
    const CALL: &str = "counting a failure";
    // A NUL in the text would make PostgreSQL refuse the row.
    let text = readable(error, MAX_ERROR);
    let query = sqlx::query(session.installed.sql.record_failure())
        .bind(consumer.as_str())
        .bind(id.as_str())
        .bind(text)
        .persistent(session.shared.options.named_statements);
    let row = counted(session, CALL, query).await?;
    let failures = row.ok_or(sqlx::Error::RowNotFound).and_then(|row| {
        Ok(Failures {
            count: row.try_get::<i32, _>(0)?.unsigned_abs(),
            first_at: row.try_get::<OffsetDateTime, _>(1)?,
            last_at: row.try_get::<OffsetDateTime, _>(2)?,
        })
    });
    failures.map_err(|source| fault::error(fault::of_statement(&source), CALL, source))
}

pub(super) async fn record_start(
    session: &mut PgSession,
    consumer: &ConsumerName,
    id: &MessageId,
) -> Result<u32, StoreError> {
    const CALL: &str = "counting a start";
    let sql = session.installed.sql.record_start();
    let query = of_message(session, sql, consumer, id);
    // No row: the message is handled.
    let Some(row) = counted(session, CALL, query).await? else {
        return Ok(0);
    };
    let starts = row.try_get::<i32, _>(0).map(i32::unsigned_abs);
    starts.map_err(|source| fault::error(fault::of_statement(&source), CALL, source))
}

pub(super) async fn record_first_starts(
    session: &mut PgSession,
    consumer: &ConsumerName,
    ids: &[&MessageId],
) -> Result<Vec<bool>, StoreError> {
    const CALL: &str = "recording starts";
    let rows =
        change_starts(session, CALL, session.installed.sql.record_first_starts(), consumer, ids).await?;
    let recorded: Result<_, _> = rows.iter().map(|row| row.try_get(0)).collect();
    Ok(claim_results(
        ids,
        recorded.map_err(|source| fault::error(fault::of_statement(&source), CALL, source))?,
    ))
}

pub(super) async fn forget_starts(
    session: &mut PgSession,
    consumer: &ConsumerName,
    ids: &[&MessageId],
) -> Result<(), StoreError> {
    change_starts(session, "forgetting starts", session.installed.sql.forget_starts(), consumer, ids)
        .await
        .map(drop)
}

/// Does not wait for the disk: starts must survive a crash of the consumer, not of the server.
async fn change_starts(
    session: &mut PgSession,
    call: &'static str,
    sql: Sql,
    consumer: &ConsumerName,
    ids: &[&MessageId],
) -> Result<Vec<PgRow>, StoreError> {
    let query = sqlx::query(sql)
        .bind(consumer.as_str())
        .bind(texts(ids))
        .persistent(session.shared.options.named_statements);
    standalone::run(session, call, session.installed.sql.begin_unsynced(), query).await
}

pub(super) async fn forget(
    session: &mut PgSession,
    consumer: &ConsumerName,
    id: &MessageId,
) -> Result<(), StoreError> {
    let sql = session.installed.sql.forget();
    let query = of_message(session, sql, consumer, id);
    counted(session, "forgetting attempts", query).await.map(drop)
}

fn of_message<'q>(
    session: &PgSession,
    sql: Sql,
    consumer: &'q ConsumerName,
    id: &'q MessageId,
) -> Query<'q, Postgres, PgArguments> {
    sqlx::query(sql)
        .bind(consumer.as_str())
        .bind(id.as_str())
        .persistent(session.shared.options.named_statements)
}

async fn counted(
    session: &mut PgSession,
    call: &'static str,
    query: Query<'_, Postgres, PgArguments>,
) -> Result<Option<PgRow>, StoreError> {
    let begin = session.installed.sql.begin_durable();
    Ok(standalone::run(session, call, begin, query).await?.pop())
}
