//! The failure and start counters in `inbox_attempts`. Updates run in their own transactions, on an idle session.

use aftercommit_core::dead_letter::{MAX_ERROR, readable};
use aftercommit_core::{ConsumerName, MessageId};
use aftercommit_inbox::{Failures, StoreError};
use async_trait::async_trait;
use sqlx::{FromRow, Row};
use time::OffsetDateTime;

use crate::session::claim_results;

pub(crate) enum Update<'a> {
    /// Takes the error text. Returns the failure count and the times of the first and last failure.
    Failure(&'a MessageId, String),
    /// Returns the start count, or no row if the message is already handled.
    Start(&'a MessageId),
    /// Returns the ids that had no start yet.
    FirstStarts(&'a [&'a MessageId]),
    ForgetStarts(&'a [&'a MessageId]),
    DeadLetter(&'a MessageId),
    Forget(&'a [&'a MessageId]),
}

impl Update<'_> {
    /// The operation's name in errors.
    pub(crate) const fn call(&self) -> &'static str {
        match self {
            Self::Failure(..) => "counting a failure",
            Self::Start(_) => "counting a start",
            Self::FirstStarts(_) => "recording starts",
            Self::ForgetStarts(_) => "clearing start counters",
            Self::DeadLetter(_) | Self::Forget(_) => "clearing attempt counters",
        }
    }
}

/// A session that can run an [`Update`] in its dialect.
#[async_trait]
pub(crate) trait Counters: Send {
    type Row: Row;

    async fn update(
        &mut self,
        consumer: &ConsumerName,
        update: Update<'_>,
    ) -> Result<Vec<Self::Row>, StoreError>;

    fn decode_error(&self, call: &'static str, source: sqlx::Error) -> StoreError;
}

pub(crate) async fn record_failure<S: Counters>(
    session: &mut S,
    consumer: &ConsumerName,
    id: &MessageId,
    error: &str,
) -> Result<Failures, StoreError>
where
    (i32, OffsetDateTime, OffsetDateTime): for<'r> FromRow<'r, S::Row>,
{
    // PostgreSQL rejects text that contains NUL.
    let update = Update::Failure(id, readable(error, MAX_ERROR));
    let call = update.call();
    let row = fetch(session, consumer, update).await?.pop();
    let (count, first_at, last_at): (i32, OffsetDateTime, OffsetDateTime) =
        row.ok_or_else(|| session.decode_error(call, sqlx::Error::RowNotFound))?;
    Ok(Failures { count: count.unsigned_abs(), first_at, last_at })
}

pub(crate) async fn record_start<S: Counters>(
    session: &mut S,
    consumer: &ConsumerName,
    id: &MessageId,
) -> Result<u32, StoreError>
where
    (i32,): for<'r> FromRow<'r, S::Row>,
{
    let row: Option<(i32,)> = fetch(session, consumer, Update::Start(id)).await?.pop();
    Ok(row.map_or(0, |(starts,)| starts.unsigned_abs()))
}

pub(crate) async fn record_first_starts<S: Counters>(
    session: &mut S,
    consumer: &ConsumerName,
    ids: &[&MessageId],
) -> Result<Vec<bool>, StoreError>
where
    (String,): for<'r> FromRow<'r, S::Row>,
{
    let rows: Vec<(String,)> = fetch(session, consumer, Update::FirstStarts(ids)).await?;
    Ok(claim_results(ids, rows.into_iter().map(|(id,)| id).collect()))
}

async fn fetch<S: Counters, T: for<'r> FromRow<'r, S::Row>>(
    session: &mut S,
    consumer: &ConsumerName,
    update: Update<'_>,
) -> Result<Vec<T>, StoreError> {
    let call = update.call();
    let decoded: Result<_, _> = session.update(consumer, update).await?.iter().map(T::from_row).collect();
    decoded.map_err(|source| session.decode_error(call, source))
}
