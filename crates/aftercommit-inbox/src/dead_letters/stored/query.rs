//! Selects stored messages.

use std::time::Duration;

use aftercommit_core::FailureClass;
use time::OffsetDateTime;

use crate::dead_letters::DeadLetterFilter;
use crate::failures::State;

/// Selects stored messages. The default selects the dead letters of all consumers.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Query {
    /// Selects this consumer.
    pub consumer: Option<String>,
    /// Selects this queue or topic.
    pub source: Option<String>,
    /// Selects this state.
    pub state: State,
    /// See [`DeadLetterFilter::class`].
    pub class: Option<FailureClass>,
    /// See [`DeadLetterFilter::event_type`].
    pub event_type: Option<String>,
    /// See [`DeadLetterFilter::message_id`].
    pub message_id: Option<String>,
    /// Selects the row with this id.
    pub position: Option<String>,
    /// Selects the rows with these ids.
    pub rows: Option<Vec<i64>>,
    /// See [`DeadLetterFilter::older_than`].
    pub older_than: Option<Duration>,
    /// See [`DeadLetterFilter::newer_than`].
    pub newer_than: Option<Duration>,
    /// See [`DeadLetterFilter::error`].
    pub error: Option<String>,
    /// Selects exactly this [cause](super::Cause::cause). An empty one selects the messages without an error.
    pub cause: Option<String>,
    /// Limits a run or an export to the rows that an earlier [count](super::StoredFailures::select) included. Other calls ignore it.
    pub span: Option<Span>,
    /// See [`DeadLetterFilter::key`].
    pub key: Option<Vec<u8>>,
    /// Selects this aggregate. No index has it.
    pub aggregate_id: Option<String>,
    /// Selects the messages that have this as their ordering key, their own key or their aggregate id.
    pub key_or_aggregate: Option<String>,
    /// Selects this correlation id. No index has it.
    pub correlation_id: Option<String>,
    /// Reverses a [list](super::StoredFailures::list). A run or an export keeps the order of arrival.
    pub newest_first: bool,
    /// The maximum number of results.
    pub limit: Option<usize>,
}

impl Query {
    /// Selects the dead letters that match a filter.
    #[must_use]
    pub fn new(filter: DeadLetterFilter) -> Self {
        let DeadLetterFilter {
            class,
            event_type,
            message_id,
            position,
            older_than,
            newer_than,
            error,
            key,
            limit,
        } = filter;
        Self {
            consumer: None,
            source: None,
            state: State::Dead,
            class,
            event_type,
            message_id,
            position,
            older_than,
            newer_than,
            error,
            cause: None,
            span: None,
            rows: None,
            aggregate_id: None,
            key_or_aggregate: None,
            correlation_id: None,
            newest_first: false,
            key,
            limit,
        }
    }

    /// Selects this consumer.
    #[must_use]
    pub fn consumer(mut self, consumer: impl Into<String>) -> Self {
        self.consumer = Some(consumer.into());
        self
    }

    /// Selects this queue or topic.
    #[must_use]
    pub fn source(mut self, source: impl Into<String>) -> Self {
        self.source = Some(source.into());
        self
    }

    /// Selects messages in this state instead of dead letters.
    #[must_use]
    pub const fn state(mut self, state: State) -> Self {
        self.state = state;
        self
    }
}

impl Default for Query {
    fn default() -> Self {
        Self::new(DeadLetterFilter::new())
    }
}

/// A place in a list, which stays valid when rows are removed. It is serialised as the text that it displays.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
#[non_exhaustive]
pub struct Cursor {
    /// The time of the row's last failure or, without one, of its arrival.
    pub at: OffsetDateTime,
    /// The row's id.
    pub row: i64,
}

impl Cursor {
    /// The place before a list's first row.
    pub(super) fn start(query: &Query) -> Self {
        // Every database can represent the year 9636.
        let weeks = if query.newest_first { 400_000 } else { 0 };
        Self::new(OffsetDateTime::UNIX_EPOCH + time::Duration::weeks(weeks), 0)
    }

    /// Creates a cursor.
    #[must_use]
    pub const fn new(at: OffsetDateTime, row: i64) -> Self {
        Self { at, row }
    }

    /// Parses the displayed form.
    #[must_use]
    pub fn parse(text: &str) -> Option<Self> {
        let (nanos, row) = text.split_once('_')?;
        Some(Self::new(
            OffsetDateTime::from_unix_timestamp_nanos(nanos.parse().ok()?).ok()?,
            row.parse().ok()?,
        ))
    }
}

impl std::fmt::Display for Cursor {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{}_{}", self.at.unix_timestamp_nanos(), self.row)
    }
}

impl serde::Serialize for Cursor {
    fn serialize<S: serde::Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_str(self)
    }
}

/// Limits a run to the rows that matched when it began, so that it ends although replayed messages fail again.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Span {
    /// The lowest row id.
    pub first: i64,
    /// The highest row id.
    pub last: i64,
    /// The latest due time. That of a dead letter is when it became one.
    pub due_by: OffsetDateTime,
    /// The latest [time](Cursor::at) of a failure or arrival. A retry's due time is in the future, and cannot tell that it is new.
    pub failed_by: OffsetDateTime,
}

impl Span {
    /// Creates a span.
    #[must_use]
    pub const fn new(first: i64, last: i64, due_by: OffsetDateTime, failed_by: OffsetDateTime) -> Self {
        Self { first, last, due_by, failed_by }
    }
}
