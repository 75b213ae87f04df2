//! The database interface of the operator's calls.

use std::collections::BTreeMap;

use aftercommit_core::{ConsumerName, Fault, MessageId, StoreError};
use async_trait::async_trait;
use time::OffsetDateTime;

use super::{Backlog, Cursor, Detail, FailureEntry, Query, Span, Stats};
use crate::failures::{Record, Scope, State};
use crate::letters::{Letter, Objection};

/// What [`StoredFailures`](super::StoredFailures) needs from a store. The methods ignore [`Query::limit`].
///
/// # Errors
/// Every method returns [`StoreError`] if a statement fails. A change may then have committed, and can be repeated.
///
/// # Cancel safety
/// Each call is atomic.
#[async_trait]
pub trait FailureAdmin: Send + Sync {
    /// Whether the failure table exists and the role may read it.
    async fn is_readable(&self) -> Result<bool, StoreError>;

    /// Whether the failure table exists. Fails with [`Fault::Schema`] if it may hold rows that the role cannot read.
    async fn exists(&self) -> Result<bool, StoreError> {
        self.is_readable().await
    }

    /// As [`FailureStore::check`](crate::failures::FailureStore::check).
    async fn check(&self) -> Result<(), StoreError>;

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

    /// Reads at least the `limit` newest matches, in any order, regardless of [`Query::state`]. The default searches each state.
    async fn entries_in_any_state(
        &self,
        query: &Query,
        limit: usize,
    ) -> Result<Vec<FailureEntry>, StoreError> {
        let mut rows = Vec::new();
        for state in State::ALL {
            let query = Query { state: *state, newest_first: true, ..query.clone() };
            rows.extend(self.search(&query, None, limit).await?.iter().map(|at| at.row));
        }
        self.entries(&rows).await
    }

    /// Reads all matches with their messages, in the order of their ids, regardless of [`Query::state`].
    async fn details_in_any_state(&self, query: &Query) -> Result<Vec<Detail>, StoreError> {
        let entries = self.entries_in_any_state(query, usize::MAX).await?;
        self.details(&Vec::from_iter(entries.iter().map(|entry| entry.row))).await
    }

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

    /// Returns those of the [handled](Self::handled) rows whose record is no newer than their last failure. Default: none.
    async fn partly_applied(&self, handled: &[i64]) -> Result<Vec<i64>, StoreError> {
        let _ = handled;
        Ok(Vec::new())
    }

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
    async fn import(&self, scope: &Scope, letters: &[(Record, Letter)]) -> Result<u64, StoreError>;

    /// Deletes the ended leases of messages that were discarded at a broker. It needs no failure table, and does nothing without
    /// access to the lease table.
    async fn forget_leases(&self, consumer: &ConsumerName, ids: &[&MessageId]) -> Result<(), StoreError>;

    /// Returns those of the first `limit` matching dead letters, by id, that are [`Objection::Overtaken`] or may be. By default, all may.
    async fn overtaken(&self, query: &Query, _limit: usize) -> Result<BTreeMap<i64, Objection>, StoreError> {
        let matches = self.search(query, None, usize::MAX).await?;
        Ok(matches.iter().map(|at| (at.row, Objection::MaybeOvertaken)).collect())
    }

    /// Returns each consumer and source that has rows, with their number, sorted. The default omits dead letters.
    async fn sources(&self) -> Result<Vec<(String, String, u64)>, StoreError> {
        let backlogs = self.backlogs(&Query::default()).await?.into_iter();
        Ok(backlogs.map(|it| (it.consumer, it.source, it.waiting + it.retrying + it.early)).collect())
    }

    /// Dead-letters those of the rows that are retrying, leased or not, durably, and returns them.
    async fn dead_letter(&self, _rows: &[i64]) -> Result<Vec<i64>, StoreError> {
        Err(StoreError::new(Fault::Schema, "this store cannot dead-letter a retry; implement `dead_letter`"))
    }

    /// Moves the next batch of rows after an id to another source of their consumer, durably, and returns them in order. A leased
    /// key is a [`Fault::Conflict`].
    async fn move_rows(&self, _from: &Scope, _to: &Scope, _after: i64) -> Result<Vec<i64>, StoreError> {
        Err(StoreError::new(Fault::Schema, "this store cannot move messages; implement `move_rows`"))
    }

    /// As [`move_rows`](Self::move_rows), which is the default, to a source that has delivered no message yet. Nothing can have
    /// overtaken the rows there, so their histories stay complete.
    async fn hand_over_rows(&self, from: &Scope, to: &Scope, after: i64) -> Result<Vec<i64>, StoreError> {
        self.move_rows(from, to, after).await
    }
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
