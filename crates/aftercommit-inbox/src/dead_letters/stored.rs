//! Inspects, replays, discards, exports and imports stored messages. Start at [`StoredFailures`].

mod bulk;
mod entry;
mod import;
mod query;
mod stats;
mod store;

use std::cmp::Reverse;
use std::sync::Arc;

use aftercommit_core::StoreError;
use futures_util::{Stream, TryStreamExt as _, stream};

pub use bulk::retry_conflicts;
pub(crate) use entry::serialize_time;
pub use entry::{Detail, FailureEntry, HistoryItem, Page};
pub use import::Imported;
pub use query::{Cursor, Query, Span};
pub use stats::{Backlog, Cause, Stats, StatsBuilder};
pub use store::{FailureAdmin, Matches};

use crate::InboxStore;
use crate::dead_letters::{BATCH_BYTES, DEFAULT_RETENTION, MAX_BATCH};

const DEFAULT_LIMIT: usize = 100;

/// The dead letters and waiting messages in a database. Only an import needs a broker.
///
/// ```no_run
/// # async fn example(store: impl aftercommit_inbox::InboxStore) -> Result<(), Box<dyn std::error::Error>> {
/// use aftercommit_inbox::dead_letters::{Bulk, DeadLetterFilter, Query, StoredFailures};
///
/// let failures = StoredFailures::new(&store)?;
/// let timeouts = Query::new(DeadLetterFilter::new().error("timed out")).consumer("billing");
/// println!("{}", serde_json::to_string(&failures.list(&timeouts, None).await?)?);
/// let summary = failures.run(&timeouts, &Bulk::replay(), |_, _, _| {}).await?;
/// # Ok(()) }
/// ```
///
/// # Cancel safety
/// Every method is cancel safe. Changes are committed in batches, and calling a method again continues its work.
#[derive(Clone)]
#[non_exhaustive]
pub struct StoredFailures {
    store: Arc<dyn FailureAdmin>,
    retention: std::time::Duration,
}

impl std::fmt::Debug for StoredFailures {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("StoredFailures").field("retention", &self.retention).finish_non_exhaustive()
    }
}

impl StoredFailures {
    /// Creates a handle for all consumers of an inbox.
    ///
    /// # Errors
    /// None: every store keeps failures.
    pub fn new(store: &impl InboxStore) -> Result<Self, StoreError> {
        Ok(Self::of(store.failure_admin()))
    }

    pub(crate) const fn of(store: Arc<dyn FailureAdmin>) -> Self {
        Self { store, retention: DEFAULT_RETENTION }
    }

    /// As [`DeadLetters::retention`](crate::dead_letters::DeadLetters::retention). Default: 7 days.
    #[must_use]
    pub const fn retention(mut self, age: std::time::Duration) -> Self {
        self.retention = age;
        self
    }

    /// Returns a page of [`Query::limit`] matches (default: 100), in the order of their last failure or, without one, their
    /// arrival. `after` is the previous page's [`Page::next`].
    ///
    /// # Errors
    /// [`StoreError`] if a query fails.
    pub async fn list(&self, query: &Query, after: Option<Cursor>) -> Result<Page, StoreError> {
        let limit = query.limit.unwrap_or(DEFAULT_LIMIT);
        // One more shows whether there is another page.
        let mut found = self.store.search(query, after, limit.saturating_add(1)).await?;
        let has_more = found.len() > limit;
        found.truncate(limit);
        let next = has_more.then(|| found.last().copied().or(after).unwrap_or_else(|| Cursor::start(query)));
        let mut entries = Vec::new();
        for batch in found.chunks(MAX_BATCH) {
            entries.extend(self.store.entries(&Vec::from_iter(batch.iter().map(|at| at.row))).await?);
        }
        Ok(Page { letters: entries, next })
    }

    /// Returns the first match, with its message and history.
    ///
    /// # Errors
    /// [`StoreError`] if a query fails.
    pub async fn show(&self, query: &Query) -> Result<Option<Detail>, StoreError> {
        while let Some(first) = self.store.search(query, None, 1).await?.pop() {
            // The row may have been removed since the search.
            if let Some(detail) = self.store.details(&[first.row]).await?.pop() {
                return Ok(Some(detail));
            }
        }
        Ok(None)
    }

    /// Returns the newest [`Query::limit`] matches (default: 100) in any state, the newest first. It may read every stored message.
    ///
    /// # Errors
    /// [`StoreError`] if a query fails.
    pub async fn list_in_any_state(&self, query: &Query) -> Result<Vec<FailureEntry>, StoreError> {
        let limit = query.limit.unwrap_or(DEFAULT_LIMIT);
        let mut entries = self.store.entries_in_any_state(query, limit).await?;
        entries.sort_by_key(|it| Reverse((it.letter.last_failed_at.or(it.stored_at), it.row)));
        entries.truncate(limit);
        Ok(entries)
    }

    /// Returns all matches in any state, with their messages and histories. The query should have an id or a position.
    ///
    /// # Errors
    /// [`StoreError`] if a query fails.
    pub async fn show_in_any_state(&self, query: &Query) -> Result<Vec<Detail>, StoreError> {
        self.store.details_in_any_state(query).await
    }

    /// Counts the matches of each consumer that has any, regardless of the limit.
    ///
    /// # Errors
    /// [`StoreError`] if the query fails.
    pub async fn count(&self, query: &Query) -> Result<Vec<(String, u64)>, StoreError> {
        Ok(self.select(query).await?.consumers)
    }

    /// Like [`count`](Self::count), with the [span](Query::span) that limits a later run to these matches.
    ///
    /// # Errors
    /// [`StoreError`] if the query fails.
    pub async fn select(&self, query: &Query) -> Result<Matches, StoreError> {
        self.store.matches(query).await
    }

    async fn span(&self, query: &Query) -> Result<Option<Span>, StoreError> {
        if query.span.is_some() { Ok(query.span) } else { Ok(self.store.matches(query).await?.span) }
    }

    /// Groups the matches by cause, and returns the [`Query::limit`] largest groups (default: 100). It reads every match.
    ///
    /// # Errors
    /// [`StoreError`] if a query fails.
    pub async fn stats(&self, query: &Query) -> Result<Stats, StoreError> {
        let stats = self.causes(query).await?;
        Ok(Stats { backlogs: self.backlogs(query).await?, ..stats })
    }

    /// Like [`stats`](Self::stats), without the [`Stats::backlogs`], for which it reads every waiting message.
    ///
    /// # Errors
    /// [`StoreError`] if the query fails.
    pub async fn causes(&self, query: &Query) -> Result<Stats, StoreError> {
        self.store.causes(query, query.limit.unwrap_or(DEFAULT_LIMIT).max(1)).await
    }

    /// Counts the messages that are not dead, for each consumer and source. Only those two fields of the query apply.
    ///
    /// # Errors
    /// [`StoreError`] if the query fails.
    pub async fn backlogs(&self, query: &Query) -> Result<Vec<Backlog>, StoreError> {
        self.store.backlogs(query).await
    }

    /// Streams the matches that exist at its start, in replay order. It holds about 8 MiB of bodies, and no transaction.
    ///
    /// # Errors
    /// The stream ends with a [`StoreError`] if a query fails.
    pub fn export<'a>(
        &'a self,
        query: &'a Query,
    ) -> impl Stream<Item = Result<Detail, StoreError>> + Send + 'a {
        let batches =
            stream::try_unfold((None, query.limit.unwrap_or(usize::MAX)), move |(span, left)| async move {
                let span = if span.is_some() { span } else { self.span(query).await? };
                let Some(mut span) = span else { return Ok::<_, StoreError>(None) };
                let entries = self.store.scan(query, span, left.min(MAX_BATCH)).await?;
                let mut bytes = 0;
                let fitting = entries.iter().take_while(|entry| {
                    let has_room = bytes < BATCH_BYTES;
                    bytes += entry.letter.size.unwrap_or(0);
                    has_room
                });
                let rows = Vec::from_iter(fitting.map(|entry| entry.row));
                let Some(last) = rows.last() else { return Ok(None) };
                span.first = last + 1;
                Ok(Some((
                    stream::iter(self.store.details(&rows).await?.into_iter().map(Ok)),
                    (Some(span), left - rows.len()),
                )))
            });
        batches.try_flatten()
    }
}
