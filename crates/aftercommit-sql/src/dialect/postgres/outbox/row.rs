//! Decodes the rows that outbox statements return.

use aftercommit_core::{Destination, Message};
use aftercommit_outbox::driver::Claimed;
use bytes::Bytes;
use sqlx::postgres::PgRow;
use sqlx::{Column, Row};
use time::OffsetDateTime;

use super::heads::{Head, Queue};
use crate::outbox_claim::Found;
use crate::outbox_size::Size;
use crate::row::headers;

/// The events of `claim.sql`.
pub(super) struct Claim {
    pub(super) found: Found<OffsetDateTime>,
    /// Of each event.
    pub(super) sizes: Vec<Size>,
}

/// The events come first. The other rows reuse their columns: the heads have an aggregate, and the window's end has none.
pub(super) fn claim(rows: &[PgRow], max_payload: usize) -> Result<(Claim, Vec<(Queue, Head)>), sqlx::Error> {
    let is_event = |row: &PgRow| !matches!(row.try_get::<Option<&str>, _>("event_id"), Ok(None));
    let (events, others) = rows.split_at(rows.partition_point(is_event));
    let mut heads = Vec::new();
    let mut end = None;
    for row in others {
        let time = row.try_get("next_attempt_at")?;
        let key = row.try_get("position")?;
        if let Some(aggregate) = row.try_get("aggregate_id")? {
            let by_sequence = row.try_get::<i32, _>("attempts")? != 0;
            heads.push((
                (aggregate, row.try_get("destination")?),
                Head { key, by_sequence, verified_at: time, horizon: row.try_get("sequence")? },
            ));
        } else {
            end = Some((time, key));
        }
    }
    let mut claim = read_all(events, max_payload)?;
    claim.found.end = end;
    Ok((claim, heads))
}

/// Decodes rows that have the same columns. Looking them up by name for each row would cost more than decoding them.
fn read_all(rows: &[PgRow], max_payload: usize) -> Result<Claim, sqlx::Error> {
    // Collecting results would grow the vectors step by step.
    let found = Found { events: Vec::with_capacity(rows.len()), end: None };
    let mut claim = Claim { found, sizes: Vec::with_capacity(rows.len()) };
    let Some(first) = rows.first() else { return Ok(claim) };
    let at = |name| first.try_column(name).map(Column::ordinal);
    let event_type = at("event_type")?;
    let schema_version = at("schema_version")?;
    let aggregate_id = at("aggregate_id")?;
    let trace_id = at("trace_id")?;
    let correlation_id = at("correlation_id")?;
    let occurred_at = at("occurred_at")?;
    let key = at("partition_key")?;
    let user_headers = at("headers")?;
    let native = at("native")?;
    let payload = at("payload")?;
    let name = at("destination")?;
    let routing_key = at("routing_key")?;
    let id = at("event_id")?;
    let sequence = at("sequence")?;
    let attempts = at("attempts")?;
    let claims = at("claims")?;
    let due = at("next_attempt_at")?;
    let position = at("position")?;
    let payload_size = at("payload_size")?;
    let metadata_size = at("metadata_size")?;
    for row in rows {
        let mut message = Message::default();
        message.event_type = row.try_get(event_type)?;
        message.schema_version = row.try_get(schema_version)?;
        message.aggregate_id = row.try_get(aggregate_id)?;
        message.trace_id = row.try_get(trace_id)?;
        message.correlation_id = row.try_get(correlation_id)?;
        message.key = row.try_get::<Option<Vec<u8>>, _>(key)?.map(Bytes::from);
        message.headers = headers(row.try_get(user_headers)?);
        message.native = headers(row.try_get(native)?);
        message.body = row.try_get::<Option<Vec<u8>>, _>(payload)?.map(Bytes::from);
        message.occurred_at = Some(row.try_get(occurred_at)?);
        let destination = Destination { name: row.try_get(name)?, routing_key: row.try_get(routing_key)? };
        let mut event = Claimed::new(row.try_get::<String, _>(id)?, destination, message);
        event.sequence = row.try_get(sequence)?;
        event.attempts = row.try_get::<i32, _>(attempts)?.unsigned_abs();
        event.claims = row.try_get::<i32, _>(claims)?.unsigned_abs();
        let size = Size::new(row.try_get(payload_size)?, row.try_get(metadata_size)?);
        size.record_in(&mut event, max_payload);
        claim.sizes.push(size);
        claim.found.events.push(((row.try_get(due)?, row.try_get(position)?), event));
    }
    Ok(claim)
}

pub(super) fn count(row: &PgRow) -> Result<usize, sqlx::Error> {
    Ok(usize::try_from(row.try_get::<i64, _>(0)?).unwrap_or_default())
}

/// The number of deleted events, and the publication time of the newest.
pub(super) fn pruned(row: &PgRow) -> Result<(usize, Option<OffsetDateTime>), sqlx::Error> {
    Ok((count(row)?, row.try_get(1)?))
}
