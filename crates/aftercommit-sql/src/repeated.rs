//! Appending an event whose id the outbox may already have.
//!
//! Its INSERT has a clause that keeps an existing row. Where that row must have the same content and does not, the clause sets the row's
//! id to NULL, which fails the statement with every driver. Neither case takes another round trip.

use aftercommit_outbox::Event;
use aftercommit_outbox::driver::CONTENT_COLUMNS;

use crate::outbox_sql::Backend;

/// The table of an INSERT.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Target {
    Events,
    Scheduled,
}

/// What an INSERT does if the table has an event's id.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum OnRepeat {
    /// An id that the caller has set must be new.
    Refuse,
    /// An earlier run of the same handler may have appended the event.
    SkipIfEqual,
    Skip,
}

impl OnRepeat {
    pub(crate) fn of(events: &[Event]) -> Self {
        if events.is_empty() {
            Self::Refuse
        } else if events.iter().all(Event::is_skipped_if_exists) {
            Self::Skip
        } else if events.iter().all(Event::has_derived_id) {
            Self::SkipIfEqual
        } else {
            Self::Refuse
        }
    }
}

/// Splits events into INSERTs, so that those which [ask to be skipped](Event::skip_if_exists) are. There is at least one.
#[cfg(feature = "_database")]
pub(crate) fn runs(events: &[Event]) -> Vec<&[Event]> {
    if events.is_empty() {
        return vec![events];
    }
    events.chunk_by(|first, second| first.is_skipped_if_exists() == second.is_skipped_if_exists()).collect()
}

/// A text for each [`OnRepeat`].
#[derive(Clone, Debug)]
pub(crate) struct Variants<T>([T; 3]);

impl<T> Variants<T> {
    /// `create` gets the end of each INSERT. `table` is the target's name or placeholder.
    pub(crate) fn new(backend: Backend, target: Target, table: &str, create: impl Fn(String) -> T) -> Self {
        let all = [OnRepeat::Refuse, OnRepeat::SkipIfEqual, OnRepeat::Skip];
        Self(all.map(|on_repeat| create(clause(backend, target, table, on_repeat))))
    }

    pub(crate) fn of(&self, events: &[Event]) -> &T {
        &self.0[OnRepeat::of(events) as usize]
    }
}

fn clause(backend: Backend, target: Target, table: &str, on_repeat: OnRepeat) -> String {
    let sequence = (target == Target::Events).then_some("sequence");
    let is_equal = |column: &str| match backend {
        Backend::Postgres => format!("{table}.{column} IS NOT DISTINCT FROM excluded.{column}"),
        Backend::MySql => format!("{column} <=> VALUES({column})"),
        Backend::Sqlite => format!("{column} IS excluded.{column}"),
    };
    let conditions: Vec<String> = CONTENT_COLUMNS.into_iter().chain(sequence).map(is_equal).collect();
    let is_same = if on_repeat == OnRepeat::Skip { is_equal("event_id") } else { conditions.join(" AND ") };
    match (on_repeat, backend) {
        (OnRepeat::Refuse, _) => String::new(),
        // It also applies to a duplicate sequence, so the content includes the id.
        (_, Backend::MySql) => format!(" ON DUPLICATE KEY UPDATE event_id = if({is_same}, event_id, NULL)"),
        (OnRepeat::Skip, _) => " ON CONFLICT (event_id) DO NOTHING".to_owned(),
        (OnRepeat::SkipIfEqual, _) => {
            format!(" ON CONFLICT (event_id) DO UPDATE SET event_id = NULL WHERE NOT ({is_same})")
        }
    }
}
