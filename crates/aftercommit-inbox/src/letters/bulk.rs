//! Replays or discards all selected dead letters, in batches.

use std::collections::HashSet;
use std::num::NonZeroU32;
use std::time::Duration;

use aftercommit_core::MessageId;
use tokio::time::{Instant, sleep_until};
use tokio_util::sync::CancellationToken;

use super::objection::is_forgotten;
use super::taking::{MAX_BATCH, Removal, fingerprint};
use super::{
    DeadLetters, Filter, Incomplete, Letter, LettersError, Objection, Outcome, Seen, Summary, Taking,
    pipeline,
};

const FIRST_BATCH: usize = 32;
/// Batches grow while they take less than this. A stop and a progress report wait for the current one.
const BATCH_TIME: Duration = Duration::from_millis(500);
/// With a rate, a batch is at most this fraction of a second's dead letters.
const BATCHES_PER_SECOND: usize = 10;

/// What a replay does with a dead letter whose message was already handled.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub enum IfHandled {
    /// Keeps it.
    #[default]
    Keep,
    /// Discards it.
    Discard,
    /// Replays without checking the inbox. A message whose record was pruned may be **handled twice**.
    Replay,
}

/// The settings of [`DeadLetters::run`].
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct Bulk {
    pub(crate) is_discard: bool,
    pub(crate) if_handled: IfHandled,
    pub(crate) rate: Option<NonZeroU32>,
    pub(crate) dry_run: bool,
    pub(crate) stop: CancellationToken,
}

impl Bulk {
    /// Replays the dead letters, each key's in their original order.
    #[must_use]
    pub fn replay() -> Self {
        Self {
            is_discard: false,
            if_handled: IfHandled::Keep,
            rate: None,
            dry_run: false,
            stop: CancellationToken::new(),
        }
    }

    /// Deletes the dead letters and, with an inbox, their attempts and leases.
    #[must_use]
    pub fn discard() -> Self {
        Self { is_discard: true, ..Self::replay() }
    }

    /// Sets what a replay does with messages that the [inbox](DeadLetters::inbox) shows as handled.
    #[must_use]
    pub const fn if_handled(mut self, choice: IfHandled) -> Self {
        self.if_handled = choice;
        self
    }

    /// Limits the removed dead letters per second. Default: no limit.
    #[must_use]
    pub const fn rate(mut self, per_second: NonZeroU32) -> Self {
        self.rate = Some(per_second);
        self
    }

    /// Only reports what would happen.
    #[must_use]
    pub const fn dry_run(mut self, dry_run: bool) -> Self {
        self.dry_run = dry_run;
        self
    }

    /// Ends the run after the current batch once `stop` is cancelled.
    #[must_use]
    pub fn stop_on(mut self, stop: CancellationToken) -> Self {
        self.stop = stop;
        self
    }
}

impl DeadLetters {
    /// Replays or discards every dead letter that matches. `progress` receives each one, its outcome and the totals so far.
    ///
    /// # Errors
    /// [`Incomplete`] after an error that is not [specific to one dead letter](LettersError::is_of_one_letter).
    ///
    /// # Cancel safety
    /// If cancelled, replayed dead letters may remain queued. [`Bulk::stop_on`] avoids that.
    pub async fn run(
        &self,
        filter: &Filter,
        bulk: &Bulk,
        progress: impl FnMut(&Letter, Outcome, &Summary),
    ) -> Result<Summary, Incomplete> {
        let summary = Summary { dry_run: bulk.dry_run, ..Summary::default() };
        match bulk.stop.run_until_cancelled(self.take(filter)).await {
            Some(Ok(taking)) => taking.run(bulk, progress).await,
            Some(Err(error)) => Err(Incomplete { summary, error }),
            None => Ok(summary),
        }
    }
}

impl Taking {
    /// Like [`DeadLetters::run`], for the rest of this scan, which it closes.
    ///
    /// # Errors
    /// As [`DeadLetters::run`].
    ///
    /// # Cancel safety
    /// As [`DeadLetters::run`].
    pub async fn run(
        self,
        bulk: &Bulk,
        progress: impl FnMut(&Letter, Outcome, &Summary),
    ) -> Result<Summary, Incomplete> {
        let summary = Summary { dry_run: bulk.dry_run, ..Summary::default() };
        let mut run = Run { taking: self, bulk, summary, blocked: HashSet::new() };
        let processed = run.process(progress).await;
        let Run { taking, summary, .. } = run;
        let (end, complete) = (taking.end(), taking.is_complete());
        // Closing flushes the staged acknowledgements.
        match processed.and(taking.close().await) {
            Ok(()) => Ok(Summary { end, complete, ..summary }),
            Err(error) => Err(Incomplete { summary, error }),
        }
    }
}

struct Run<'a> {
    taking: Taking,
    bulk: &'a Bulk,
    summary: Summary,
    /// The keys of which an unhandled dead letter was kept.
    blocked: HashSet<Vec<u8>>,
}

impl Run<'_> {
    async fn process(
        &mut self,
        mut progress: impl FnMut(&Letter, Outcome, &Summary),
    ) -> Result<(), LettersError> {
        let rate = self.bulk.rate.filter(|_| !self.bulk.dry_run).map(NonZeroU32::get);
        let max = rate.map_or(MAX_BATCH, |rate| (rate as usize / BATCHES_PER_SECOND).clamp(1, MAX_BATCH));
        let (mut size, mut due) = (FIRST_BATCH.min(max), Instant::now());
        loop {
            let next = async {
                sleep_until(due).await;
                self.taking.next_batch(size).await
            };
            let batch = self.bulk.stop.run_until_cancelled(next).await.transpose()?.unwrap_or_default();
            if batch.is_empty() {
                return Ok(());
            }
            let began = Instant::now();
            let mut outcomes: Vec<_> = batch.iter().map(|_| Outcome::Stopped).collect();
            let applied = self.apply(&batch, &mut outcomes).await;
            due = began;
            for (seen, outcome) in batch.iter().zip(outcomes) {
                if let (Some(rate), Outcome::Replayed | Outcome::Discarded) = (rate, &outcome) {
                    due += Duration::from_secs(1) / rate;
                }
                self.summary.count(&outcome);
                progress(&seen.letter, outcome, &self.summary);
            }
            applied?;
            size = if began.elapsed() < BATCH_TIME { size * 2 } else { (size / 2).max(FIRST_BATCH) }.min(max);
        }
    }

    /// Returns the intended outcome of each dead letter.
    async fn plan(&mut self, batch: &[Seen]) -> Result<Vec<Outcome>, LettersError> {
        if self.bulk.is_discard {
            return Ok(batch.iter().map(|_| Outcome::Discarded).collect());
        }
        let DeadLetters { inbox, retention, .. } = &self.taking.dead_letters;
        let records = match inbox.as_ref().filter(|_| self.bulk.if_handled != IfHandled::Replay) {
            Some(inbox) => {
                let ids = ids(batch.iter());
                // In this order, so that a prune in between is seen.
                Some((inbox.handled(&ids).await?, inbox.pruned_through().await?))
            }
            None => None,
        };
        let plan = batch.iter().map(|Seen { letter, message }| {
            let fingerprint = fingerprint(letter, message);
            match records.as_ref().zip(letter.message_id.as_ref()) {
                _ if self.taking.replayed.contains(&fingerprint) => Outcome::Kept(Objection::Again),
                Some(((handled, _), id)) if handled.contains(id) => match self.bulk.if_handled {
                    IfHandled::Discard => Outcome::Discarded,
                    _ => Outcome::Kept(Objection::Applied),
                },
                Some(((_, pruned), _)) if is_forgotten(letter, *retention, *pruned) => {
                    self.blocked.extend(letter.ordering_key.clone());
                    Outcome::Kept(Objection::Forgotten)
                }
                _ if letter.ordering_key.as_ref().is_some_and(|key| self.blocked.contains(key)) => {
                    Outcome::Kept(Objection::Blocked)
                }
                _ => {
                    self.taking.replayed.insert(fingerprint);
                    Outcome::Replayed
                }
            }
        });
        Ok(plan.collect())
    }

    /// Sets each outcome once it is certain.
    async fn apply(&mut self, batch: &[Seen], outcomes: &mut [Outcome]) -> Result<(), LettersError> {
        let (mut replays, mut discards) = (Vec::new(), Vec::new());
        for (index, planned) in self.plan(batch).await?.into_iter().enumerate() {
            match planned {
                Outcome::Replayed if !self.bulk.dry_run => replays.push(index),
                Outcome::Discarded if !self.bulk.dry_run => discards.push(index),
                planned => outcomes[index] = planned,
            }
        }
        if replays.is_empty() && discards.is_empty() {
            return Ok(());
        }
        self.taking.check_held()?;
        self.taking.requeue_skipped().await?;
        let dead_letters = &self.taking.dead_letters;
        if let Some(inbox) = &dead_letters.inbox {
            let [replayed, discarded] =
                [&replays, &discards].map(|of| ids(of.iter().map(|index| &batch[*index])));
            // Before publishing, or a replayed message would be dead-lettered at its first failure.
            inbox.reset_attempts(&replayed).await?;
            inbox.forget(&discarded).await?;
        }
        let messages: Result<_, _> =
            replays.iter().map(|index| dead_letters.replay_message(&batch[*index].message)).collect();
        let published = pipeline::publish(&*self.taking.publisher, messages?).await;

        let (mut removals, mut failure) = (vec![None; batch.len()], None);
        discards.into_iter().for_each(|index| removals[index] = Some(Removal::Discarded));
        for (index, result) in replays.into_iter().zip(published) {
            match result.map(|result| result.map_err(LettersError::NotSent)) {
                Some(Ok(receipt)) => removals[index] = Some(Removal::Replayed(receipt)),
                Some(Err(error)) if error.is_of_one_letter() => {
                    self.blocked.extend(batch[index].letter.ordering_key.clone());
                    outcomes[index] = Outcome::Failed(error);
                }
                Some(Err(error)) => failure = failure.or(Some(error)),
                None if failure.is_some() => {}
                None => outcomes[index] = Outcome::Kept(Objection::Blocked),
            }
        }
        let acked = self.taking.remove(removals.clone()).await;
        let removed =
            outcomes.iter_mut().zip(removals).filter_map(|(outcome, removal)| Some((outcome, removal?)));
        for ((outcome, removal), acked) in removed.zip(acked) {
            match (acked, removal) {
                (Ok(()), Removal::Replayed(_)) => *outcome = Outcome::Replayed,
                (Ok(()), _) => *outcome = Outcome::Discarded,
                (Err(error), _) => failure = failure.or(Some(error)),
            }
        }
        failure.map_or(Ok(()), Err)
    }
}

/// The ids, sorted and distinct as the store requires.
fn ids<'a>(letters: impl Iterator<Item = &'a Seen>) -> Vec<&'a MessageId> {
    let mut ids: Vec<_> = letters.filter_map(|seen| seen.letter.message_id.as_ref()).collect();
    ids.sort_unstable();
    ids.dedup();
    ids
}
