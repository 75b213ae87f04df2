//! Appending an event that an earlier run of the same handler may have appended.
//!
//! Its INSERT has a clause that keeps an existing row with the same content. For any other content, the clause sets the row's id to
//! NULL, which fails the statement with every driver. Neither case takes another round trip.

#[cfg(feature = "_database")]
use aftercommit_core::{Fault, StoreError};
use aftercommit_outbox::Event;
use aftercommit_outbox::driver::CONTENT_COLUMNS;

use crate::outbox_sql::Backend;

/// The table of an INSERT.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Target {
    Events,
    Scheduled,
}

/// Whether an INSERT of these events takes the [`clause`]. An id that the caller has set must be new.
pub(crate) fn may_be_repeated(events: &[Event]) -> bool {
    !events.is_empty() && events.iter().all(Event::has_derived_id)
}

/// Returns the end of the INSERT. `table` is the target's name or placeholder.
pub(crate) fn clause(backend: Backend, target: Target, table: &str) -> String {
    let sequence = (target == Target::Events).then_some("sequence");
    let is_equal = |column: &str| match backend {
        Backend::Postgres => format!("{table}.{column} IS NOT DISTINCT FROM excluded.{column}"),
        Backend::MySql => format!("{column} <=> VALUES({column})"),
        Backend::Sqlite => format!("{column} IS excluded.{column}"),
    };
    let conditions: Vec<String> = CONTENT_COLUMNS.into_iter().chain(sequence).map(is_equal).collect();
    let is_same = conditions.join(" AND ");
    match backend {
        // It also applies to a duplicate sequence, so the content includes the id.
        Backend::MySql => format!(" ON DUPLICATE KEY UPDATE event_id = if({is_same}, event_id, NULL)"),
        Backend::Postgres | Backend::Sqlite => {
            format!(" ON CONFLICT (event_id) DO UPDATE SET event_id = NULL WHERE NOT ({is_same})")
        }
    }
}

/// Names the cause of an error that the [`clause`] has raised. No other NULL can reach a required column.
#[cfg(feature = "_database")]
pub(crate) fn explain(error: StoreError) -> StoreError {
    let source = std::error::Error::source(&error).and_then(|source| source.downcast_ref::<sqlx::Error>());
    let is_collision = source
        .and_then(sqlx::Error::as_database_error)
        .is_some_and(|source| matches!(source.kind(), sqlx::error::ErrorKind::NotNullViolation));
    if !is_collision {
        return error;
    }
    let what = "the outbox already has this event's id or sequence with other content; if the handler has run for this message id \
        before, create the same event on each run, or give a new event its own id with Event::with_id";
    StoreError::new(Fault::Refused, what).with_source(error)
}
