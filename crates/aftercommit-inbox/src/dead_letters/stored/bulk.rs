//! Replays or discards stored messages in batches.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use aftercommit_core::driver::backoff;
use aftercommit_core::{ConsumerName, Fault, StoreError};
use tokio::time::{Instant, sleep, sleep_until};

use super::{FailureEntry, Query, Span, StoredFailures};
use crate::audit::Discarded;
use crate::dead_letters::{Bulk, DeadLetter, End, Incomplete, Objection, Outcome, Summary, objection};
use crate::failures::State;

/// How often a conflict is retried; the backoff totals about 10 s.
const MAX_CONFLICTS: u32 = 16;

impl StoredFailures {
    /// Replays or discards the matches that exist at its start, in their order of arrival. `progress` receives each one, its outcome
    /// and the totals so far. Of simultaneous runs, only one changes and reports a row.
    ///
    /// A replayed dead letter gets all its attempts, and waits for an instance of its consumer. For a message in another state, a
    /// replay only ends its delay. [Overtaken](Bulk::force_overtaken) dead letters are looked for once, before the first change.
    ///
    /// # Errors
    /// [`Incomplete`] if the database fails.
    ///
    /// # Cancel safety
    /// Cancel safe. [`Bulk::stop_on`] also returns the totals.
    #[expect(clippy::result_large_err, reason = "returned once per run")]
    pub async fn run(
        &self,
        query: &Query,
        bulk: &Bulk,
        progress: impl FnMut(&DeadLetter, Outcome, &Summary),
    ) -> Result<Summary, Incomplete> {
        let mut run = Run::new(self, query, bulk);
        match run.process(progress).await {
            Ok(end) => Ok(Summary { end, complete: end == Some(End::Silence), ..run.summary }),
            Err(error) => Err(Incomplete { summary: run.summary, error: error.into() }),
        }
    }

    /// Returns those of these dead letters that a replay would keep, each with its reason.
    pub(crate) async fn objections(&self, rows: Vec<i64>) -> Result<BTreeMap<i64, Objection>, StoreError> {
        let query = &Query { rows: Some(rows), ..Query::default() };
        let bulk = &Bulk::replay().dry_run(true);
        let mut run = Run::new(self, query, bulk);
        let mut kept = BTreeMap::new();
        let collect = |dead_letter: &DeadLetter, outcome: Outcome, _: &Summary| {
            let row = dead_letter.position.as_ref().and_then(|position| position.parse::<i64>().ok());
            if let (Some(row), Outcome::Kept(objection)) = (row, outcome) {
                kept.insert(row, objection);
            }
        };
        run.process(collect).await?;
        Ok(kept)
    }
}

struct Run<'a> {
    failures: &'a StoredFailures,
    query: &'a Query,
    bulk: &'a Bulk,
    summary: Summary,
    /// Each key with its consumer and source.
    blocked: BTreeSet<(Option<String>, String, Vec<u8>)>,
    /// The rows that are or may be overtaken, unless the replay is forced.
    overtaken: BTreeMap<i64, Objection>,
}

impl<'a> Run<'a> {
    fn new(failures: &'a StoredFailures, query: &'a Query, bulk: &'a Bulk) -> Self {
        let summary = Summary { dry_run: bulk.dry_run, ..Summary::default() };
        Self { failures, query, bulk, summary, blocked: BTreeSet::new(), overtaken: BTreeMap::new() }
    }

    /// Returns `None` if it was stopped.
    async fn process(
        &mut self,
        mut progress: impl FnMut(&DeadLetter, Outcome, &Summary),
    ) -> Result<Option<End>, StoreError> {
        let store = &self.failures.store;
        let query = self.query;
        let bulk = self.bulk;
        let Some(span) = bulk.stop.run_until_cancelled(self.failures.span(query)).await else {
            return Ok(None);
        };
        let Some(mut span) = span? else { return Ok(Some(End::Silence)) };
        let (size, interval) = bulk.pace();
        let mut left = query.limit.unwrap_or(usize::MAX);
        if bulk.checks_order() && query.state == State::Dead {
            let selected = Query { span: Some(span), ..query.clone() };
            let Some(overtaken) = bulk.stop.run_until_cancelled(store.overtaken(&selected, left)).await
            else {
                return Ok(None);
            };
            self.overtaken = overtaken?;
        }
        let mut due = Instant::now();
        while span.first <= span.last {
            if left == 0 {
                return Ok(Some(End::Limit));
            }
            let next = async move {
                sleep_until(due).await;
                (Instant::now(), store.scan(query, span, size.min(left)).await)
            };
            let Some((began, batch)) = bulk.stop.run_until_cancelled(next).await else { return Ok(None) };
            let batch = batch?;
            let Some(last) = batch.last() else { break };
            due = began;
            for (entry, outcome) in self.apply(&batch, span).await? {
                due += interval * self.summary.count(&outcome);
                progress(&entry.letter, outcome, &self.summary);
            }
            span.first = last.row + 1;
            left -= batch.len();
        }
        Ok(Some(End::Silence))
    }

    /// Omits the rows that another process has changed meanwhile.
    async fn apply<'b>(
        &mut self,
        batch: &'b [FailureEntry],
        span: Span,
    ) -> Result<Vec<(&'b FailureEntry, Outcome)>, StoreError> {
        let mut planned = Vec::new();
        let mut replay = Vec::new();
        let mut discard = Vec::new();
        let mut discarded = Vec::new();
        for (entry @ FailureEntry { row, letter: dead_letter, source, .. }, objection) in
            batch.iter().zip(self.objections(batch).await?)
        {
            let with_scope = |key| (dead_letter.consumer.clone(), source.clone(), key);
            let key = dead_letter.ordering_key.clone().map(with_scope);
            let objection =
                objection.or_else(|| self.overtaken.get(row).or_else(|| self.bulk.kept.get(row)).copied());
            let outcome = self.bulk.decide(objection, key, &mut self.blocked);
            match outcome {
                Outcome::Replayed => replay.push(*row),
                Outcome::Discarded => {
                    discard.push(*row);
                    discarded.push(Discarded::dead_letter(dead_letter));
                }
                _ => {}
            }
            planned.push((entry, outcome));
        }
        if !self.bulk.dry_run && replay.len() + discard.len() > 0 {
            let numbers = self.bulk.discards.add(discarded).await?;
            let changed =
                retry_conflicts(|| self.failures.store.apply(self.query.state, span, &replay, &discard))
                    .await?;
            let changed: BTreeSet<_> = changed.into_iter().collect();
            self.bulk.discards.withdraw(&numbers, |index| !changed.contains(&discard[index])).await;
            planned.retain(|(entry, outcome)| {
                matches!(outcome, Outcome::Kept(_)) || changed.contains(&entry.row)
            });
        }
        Ok(planned)
    }

    async fn objections(&self, batch: &[FailureEntry]) -> Result<Vec<Option<Objection>>, StoreError> {
        if !self.bulk.checks_inbox() || self.query.state != State::Dead {
            return Ok(vec![None; batch.len()]);
        }
        let StoredFailures { store, retention } = self.failures;
        let rows = Vec::from_iter(batch.iter().map(|entry| entry.row));
        let handled = store.handled(&rows).await?;
        let partly_applied =
            if handled.is_empty() { Vec::new() } else { store.partly_applied(&handled).await? };
        let [handled, partly_applied] = [handled, partly_applied].map(BTreeSet::from_iter);
        let mut pruned: BTreeMap<_, _> =
            batch.iter().map(|entry| (entry.letter.consumer.as_deref(), None)).collect();
        for (consumer, through) in &mut pruned {
            if let Some(Ok(consumer)) = consumer.map(ConsumerName::new) {
                *through = store.pruned_through(&consumer).await?;
            }
        }
        let objections = batch.iter().map(|FailureEntry { row, letter: dead_letter, .. }| {
            if partly_applied.contains(row) {
                return Some(Objection::PartlyApplied);
            }
            objection::of_inbox(
                dead_letter,
                handled.contains(row),
                *retention,
                pruned[&dead_letter.consumer.as_deref()],
            )
        });
        Ok(objections.collect())
    }
}

/// Repeats an operator's write for about 10 s after a [`Fault::Conflict`]: a running consumer may be using the same rows or SQLite file.
///
/// # Errors
/// The last error of `call`.
///
/// # Cancel safety
/// As `call`.
pub async fn retry_conflicts<T, F: Future<Output = Result<T, StoreError>>>(
    call: impl Fn() -> F,
) -> Result<T, StoreError> {
    for conflicts in 0..MAX_CONFLICTS {
        match call().await {
            Err(error) if error.fault() == Fault::Conflict => {}
            result => return result,
        }
        sleep(backoff::delay(conflicts, Duration::from_millis(10), Duration::from_secs(1))).await;
    }
    call().await
}
