//! The database interface of the operator's calls.

use std::collections::BTreeMap;

use aftercommit_core::{ConsumerName, MessageId, StoreError};
use async_trait::async_trait;
use time::OffsetDateTime;

use super::{Backlog, Cursor, Detail, FailureEntry, Query, Span, Stats};
use crate::dead_letters::{DeadLetter, Objection};
use crate::failures::{Record, Scope, State};

/// What [`StoredFailures`](super::StoredFailures) needs from a store. The methods ignore [`Query::limit`].
///
/// # Errors
/// Every method returns [`StoreError`] if a statement fails. A change may then have committed, and can be repeated.
///
/// # Cancel safety
/// Each call is atomic.
#[async_trait]
pub trait FailureAdmin: Send + Sync {
    /// Returns the first matches after a cursor, sorted: in reverse for [`Query::newest_first`].
    async fn search(
        &self,
        query: &Query,
        after: Option<Cursor>,
        limit: usize,
    ) -> Result<Vec<Cursor>, StoreError>;

    /// Reads those of the rows that exist, in the given order.
    async fn entries(&self, rows: &[i64]) -> Result<Vec<FailureEntry>, StoreError>;

    /// Reads those of the rows that exist with their messages, in the order of their ids.
    async fn details(&self, rows: &[i64]) -> Result<Vec<Detail>, StoreError>;

    /// Reads at least the `limit` newest matches, in any order, regardless of [`Query::state`].
    async fn entries_in_any_state(
        &self,
        query: &Query,
        limit: usize,
    ) -> Result<Vec<FailureEntry>, StoreError>;

    /// Reads all matches with their messages, in the order of their ids, regardless of [`Query::state`].
    async fn details_in_any_state(&self, query: &Query) -> Result<Vec<Detail>, StoreError>;

    /// Counts the matches.
    async fn matches(&self, query: &Query) -> Result<Matches, StoreError>;

    /// Returns the first matches within a span, in the order of their ids.
    async fn scan(&self, query: &Query, span: Span, limit: usize) -> Result<Vec<FailureEntry>, StoreError>;

    /// Groups the matches by cause, and leaves [`Stats::backlogs`] empty.
    async fn causes(&self, query: &Query, limit: usize) -> Result<Stats, StoreError>;

    /// See [`StoredFailures::backlogs`](super::StoredFailures::backlogs).
    async fn backlogs(&self, query: &Query) -> Result<Vec<Backlog>, StoreError>;

    /// Returns those of the rows that are dead and whose message has an inbox record.
    async fn handled(&self, rows: &[i64]) -> Result<Vec<i64>, StoreError>;

    /// Returns those of the [handled](Self::handled) rows whose record is no newer than their last failure.
    async fn partly_applied(&self, handled: &[i64]) -> Result<Vec<i64>, StoreError>;

    /// As [`InboxStore::pruned_through`](crate::InboxStore::pruned_through).
    async fn pruned_through(&self, consumer: &ConsumerName) -> Result<Option<OffsetDateTime>, StoreError>;

    /// Replays and discards those of the rows that are still in the state and the span, durably, and returns them. It waits for a
    /// concurrent change of the same rows.
    async fn apply(
        &self,
        state: State,
        span: Span,
        replay: &[i64],
        discard: &[i64],
    ) -> Result<Vec<i64>, StoreError>;

    /// Stores dead letters durably, behind earlier imports and ahead of all other rows. Returns how many had no row yet.
    async fn import(&self, scope: &Scope, dead_letters: &[(Record, DeadLetter)]) -> Result<u64, StoreError>;

    /// As [`InboxStore::check`](crate::InboxStore::check). An import acknowledges messages, so its commits must be as durable as a consumer's.
    async fn check_import(&self) -> Result<(), StoreError>;

    /// Deletes the ended leases of messages that were discarded at a broker.
    async fn forget_leases(&self, consumer: &ConsumerName, ids: &[&MessageId]) -> Result<(), StoreError>;

    /// Returns those of the first `limit` matching dead letters, by id, that are [`Objection::Overtaken`] or may be.
    async fn overtaken(&self, query: &Query, limit: usize) -> Result<BTreeMap<i64, Objection>, StoreError>;

    /// Returns each consumer and source that has rows, with their number, sorted.
    async fn sources(&self) -> Result<Vec<(String, String, u64)>, StoreError>;

    /// Dead-letters those of the rows that are retrying, leased or not, durably, and returns them.
    async fn dead_letter(&self, rows: &[i64]) -> Result<Vec<i64>, StoreError>;

    /// Moves the next batch of rows after an id to another source of their consumer, durably, and returns them in order. A leased
    /// key is a [`Fault::Conflict`](aftercommit_core::Fault::Conflict).
    async fn move_rows(&self, from: &Scope, to: &Scope, after: i64) -> Result<Vec<i64>, StoreError>;

    /// As [`move_rows`](Self::move_rows), to a source that has delivered no message yet. Nothing can have
    /// overtaken the rows there, so their histories stay complete.
    async fn hand_over_rows(&self, from: &Scope, to: &Scope, after: i64) -> Result<Vec<i64>, StoreError>;
}

/// The result of [`FailureAdmin::matches`].
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Matches {
    /// Each consumer that has matches and their number, sorted by name.
    pub consumers: Vec<(String, u64)>,
    /// The span that contains them, if there are any.
    pub span: Option<Span>,
}
