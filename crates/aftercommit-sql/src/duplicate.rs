//! Names the id or sequence for which an INSERT of events has failed.
//!
//! The drivers' errors have it only in their text, and PostgreSQL has aborted the caller's transaction. So where there are several
//! candidates, another connection looks them up. A successful append pays nothing for that.

use std::collections::HashSet;
use std::time::Duration;

use aftercommit_core::{Duplicate, Fault, StoreError};
use aftercommit_outbox::Event;
use sqlx::error::ErrorKind;
use tokio::time::timeout;

use crate::executor::{Database, list};
use crate::repeated::{OnRepeat, Target};

/// The callers may hold all connections of the pool.
const LOOKUP_TIMEOUT: Duration = Duration::from_secs(1);

/// Returns any other error unchanged.
pub(crate) async fn explain(
    error: StoreError,
    db: &dyn Database,
    target: Target,
    events: &[Event],
) -> StoreError {
    let source = std::error::Error::source(&error).and_then(|source| source.downcast_ref::<sqlx::Error>());
    let on_repeat = OnRepeat::of(events);
    let may_be_id = match source.and_then(sqlx::Error::as_database_error).map(|source| source.kind()) {
        Some(ErrorKind::UniqueViolation) => on_repeat == OnRepeat::Refuse,
        // The clause for repeated events has raised it. No other NULL can reach a required column.
        Some(ErrorKind::NotNullViolation) => on_repeat == OnRepeat::SkipIfEqual,
        _ => return error,
    };
    let ids = events.iter().filter(|_| may_be_id).map(|event| Duplicate::Id(event.id().to_string()));
    let mut candidates: Vec<Duplicate> = ids.chain(events.iter().filter_map(sequence_of)).collect();
    let mut seen = HashSet::new();
    if let Some(repeated) = candidates.iter().find(|candidate| !seen.insert(*candidate)) {
        return refusal(repeated.clone(), on_repeat).with_source(error);
    }
    if candidates.len() > 1
        && let Ok(Ok(taken)) = timeout(LOOKUP_TIMEOUT, look_up(db, target, events)).await
        && candidates.iter().any(|candidate| taken.contains(candidate))
    {
        candidates.retain(|candidate| taken.contains(candidate));
        // A derived id that the outbox has may belong to an equal event, which is no error.
        let is_certain = |it: &Duplicate| on_repeat == OnRepeat::Refuse || !matches!(it, Duplicate::Id(_));
        if let Some(index) = candidates.iter().position(is_certain) {
            candidates = vec![candidates.swap_remove(index)];
        }
    }
    let duplicate = match candidates.len() {
        // A constraint or trigger of the application has refused the event.
        0 => return error,
        1 => candidates.swap_remove(0),
        _ => Duplicate::OneOf(candidates),
    };
    refusal(duplicate, on_repeat).with_source(error)
}

pub(crate) fn refusal(duplicate: Duplicate, on_repeat: OnRepeat) -> StoreError {
    let fix = match (&duplicate, on_repeat) {
        (Duplicate::Sequence { .. }, _) => {
            "; take each number from a version column that the transaction has locked"
        }
        (_, OnRepeat::SkipIfEqual) => {
            " with other content; if the handler has run for this message id before, create the same event on each run, or give a \
             new event its own id with Event::with_id"
        }
        _ => {
            "; give a new event its own id and sequence, or let a repeat do nothing with Event::skip_if_exists"
        }
    };
    StoreError::new(Fault::Refused, format!("the outbox already has {duplicate}{fix}"))
        .with_duplicate(duplicate)
}

fn sequence_of(event: &Event) -> Option<Duplicate> {
    Some(Duplicate::Sequence {
        aggregate_id: event.message().aggregate_id.clone()?,
        sequence: event.sequence()?,
    })
}

/// Returns the events' ids that a committed event has, and their sequences that a committed event with another id has.
async fn look_up(
    db: &dyn Database,
    target: Target,
    events: &[Event],
) -> Result<HashSet<Duplicate>, StoreError> {
    const CALL: &str = "looking up a duplicate event";
    let text = db.dialect().text;
    let table = if target == Target::Events { "{events}" } else { "{scheduled}" };
    let ids = list(events.iter().map(|event| text(event.id().as_str())));
    let rows = db.select(CALL, &format!("SELECT event_id FROM {table} WHERE event_id IN ({ids})")).await?;
    let mut taken: HashSet<Duplicate> = rows.iter().map(|row| Duplicate::Id(row.string(0))).collect();
    let sequences: Vec<i64> = events.iter().filter_map(Event::sequence).collect();
    if !sequences.is_empty() {
        let aggregates =
            list(events.iter().filter_map(|event| event.message().aggregate_id.as_deref().map(text)));
        let sql = format!(
            "SELECT aggregate_id, sequence FROM {{events}} WHERE aggregate_id IN ({aggregates}) AND sequence IN ({}) \
             AND sequence IS NOT NULL AND event_id NOT IN ({ids})",
            list(sequences)
        );
        for row in db.select(CALL, &sql).await? {
            taken.insert(Duplicate::Sequence {
                aggregate_id: row.string(0),
                sequence: row.int(1).unwrap_or_default(),
            });
        }
    }
    Ok(taken)
}
