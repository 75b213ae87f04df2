//! Replays or discards all selected dead letters, in batches.

use std::collections::{BTreeMap, BTreeSet, HashSet};
use std::hash::{DefaultHasher, Hash as _, Hasher as _};
use std::num::NonZeroU32;
use std::time::Duration;

use aftercommit_core::Message;
use tokio::time::{Instant, sleep_until};
use tokio_util::sync::CancellationToken;

use super::{
    DeadLetter, DeadLetterError, DeadLetterFilter, DeadLetters, Incomplete, MAX_BATCH, Objection, Outcome,
    Seen, Summary, Taking, pipeline,
};
use crate::audit::{DiscardLog, Discarded};
use crate::evidence::EvidenceKind;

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
    /// Replays without checking the inbox. A message whose record was pruned, or whose call was
    /// [unverified](aftercommit_core::FailureClass::Unverified), may be **handled twice**.
    Replay,
}

/// The settings of [`DeadLetters::run`].
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct Bulk {
    is_discard: bool,
    if_handled: IfHandled,
    forces_overtaken: bool,
    rate: Option<NonZeroU32>,
    pub(crate) kept: BTreeMap<i64, Objection>,
    pub(crate) dry_run: bool,
    pub(crate) stop: CancellationToken,
    pub(crate) discards: DiscardLog,
}

impl Bulk {
    /// Replays the dead letters, each key's oldest first. It keeps those that a newer message of their key has or may have
    /// [overtaken](Self::force_overtaken).
    #[must_use]
    pub fn replay() -> Self {
        Self {
            is_discard: false,
            if_handled: IfHandled::Keep,
            forces_overtaken: false,
            rate: None,
            kept: BTreeMap::new(),
            dry_run: false,
            stop: CancellationToken::new(),
            discards: DiscardLog::default(),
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

    /// Also replays the dead letters that a newer message of their key has or may have overtaken, which can **overwrite newer data**.
    /// A broker has no record of newer messages, so there that is every dead letter with an
    /// [ordering key](DeadLetter::ordering_key). Default: `false`.
    #[must_use]
    pub const fn force_overtaken(mut self, is_forced: bool) -> Self {
        self.forces_overtaken = is_forced;
        self
    }

    /// In a database, a replay also keeps these rows, each for its reason.
    #[must_use]
    pub fn keep(self, rows: BTreeMap<i64, Objection>) -> Self {
        Self { kept: rows, ..self }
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

    /// Records the discarded messages in the audit log.
    #[must_use]
    pub fn record_in(self, discards: DiscardLog) -> Self {
        Self { discards, ..self }
    }

    pub(crate) fn checks_inbox(&self) -> bool {
        !self.is_discard && self.if_handled != IfHandled::Replay
    }

    pub(crate) const fn checks_order(&self) -> bool {
        !self.is_discard && !self.forces_overtaken
    }

    /// The maximum size of a batch, and the time between two removals.
    pub(crate) fn pace(&self) -> (usize, Duration) {
        self.rate.filter(|_| !self.dry_run).map(NonZeroU32::get).map_or((MAX_BATCH, Duration::ZERO), |rate| {
            ((rate as usize / BATCHES_PER_SECOND).clamp(1, MAX_BATCH), Duration::from_secs(1) / rate)
        })
    }

    /// Returns a dead letter's intended outcome. `blocked` has the keys of which one was kept that may have to run first.
    pub(crate) fn decide<K: Ord>(
        &self,
        objection: Option<Objection>,
        key: Option<K>,
        blocked: &mut BTreeSet<K>,
    ) -> Outcome {
        match objection {
            _ if self.is_discard => Outcome::Discarded,
            Some(Objection::Applied) if self.if_handled == IfHandled::Discard => Outcome::Discarded,
            Some(objection) if objection.blocks_key() => {
                blocked.extend(key);
                Outcome::Kept(objection)
            }
            Some(objection) => Outcome::Kept(objection),
            None if key.is_some_and(|key| blocked.contains(&key)) => Outcome::Kept(Objection::Blocked),
            None => Outcome::Replayed,
        }
    }
}

impl DeadLetters {
    /// Replays or discards every dead letter that matches. `progress` receives each one, its outcome and the totals so far.
    ///
    /// # Errors
    /// [`Incomplete`] after an error that is not [specific to one dead letter](DeadLetterError::is_of_one_dead_letter).
    ///
    /// # Cancel safety
    /// If cancelled, replayed dead letters may remain queued. [`Bulk::stop_on`] avoids that.
    #[expect(clippy::result_large_err, reason = "returned once per run")]
    pub async fn run(
        &self,
        filter: &DeadLetterFilter,
        bulk: &Bulk,
        progress: impl FnMut(&DeadLetter, Outcome, &Summary),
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
    #[expect(clippy::result_large_err, reason = "returned once per run")]
    pub async fn run(
        self,
        bulk: &Bulk,
        progress: impl FnMut(&DeadLetter, Outcome, &Summary),
    ) -> Result<Summary, Incomplete> {
        let summary = Summary { dry_run: bulk.dry_run, ..Summary::default() };
        let mut run = Run { taking: self, bulk, summary, blocked: BTreeSet::new(), replayed: HashSet::new() };
        let processed = run.process(progress).await;
        let Run { taking, summary, .. } = run;
        let end = taking.end();
        let complete = taking.is_complete();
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
    blocked: BTreeSet<Vec<u8>>,
    /// The [`fingerprint`] of each replayed message.
    replayed: HashSet<u64>,
}

impl Run<'_> {
    async fn process(
        &mut self,
        mut progress: impl FnMut(&DeadLetter, Outcome, &Summary),
    ) -> Result<(), DeadLetterError> {
        let (max, interval) = self.bulk.pace();
        let mut size = FIRST_BATCH.min(max);
        let mut due = Instant::now();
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
                due += interval * self.summary.count(&outcome);
                progress(&seen.letter, outcome, &self.summary);
            }
            applied?;
            size = if began.elapsed() < BATCH_TIME { size * 2 } else { (size / 2).max(FIRST_BATCH) }.min(max);
        }
    }

    /// Returns the intended outcome of each dead letter.
    async fn plan(&mut self, batch: &[Seen]) -> Result<Vec<Outcome>, DeadLetterError> {
        let DeadLetters { inbox, retention, .. } = &self.taking.dead_letters;
        let dead_letters = Vec::from_iter(batch.iter().map(|seen| &seen.letter));
        let objections = match inbox {
            Some(inbox) if self.bulk.checks_inbox() => inbox.objections(&dead_letters, *retention).await?,
            _ => vec![None; batch.len()],
        };
        let plan = batch.iter().zip(objections).map(|(Seen { letter: dead_letter, message }, objection)| {
            let fingerprint = fingerprint(dead_letter, message);
            let may_be_overtaken = self.bulk.checks_order() && dead_letter.ordering_key.is_some();
            let objection = self.replayed.get(&fingerprint).map(|_| Objection::Again).or(objection);
            let objection = objection.or(may_be_overtaken.then_some(Objection::MaybeOvertaken));
            let outcome = self.bulk.decide(objection, dead_letter.ordering_key.clone(), &mut self.blocked);
            self.replayed.extend(matches!(outcome, Outcome::Replayed).then_some(fingerprint));
            outcome
        });
        Ok(plan.collect())
    }

    /// Sets each outcome once it is certain.
    async fn apply(&mut self, batch: &[Seen], outcomes: &mut [Outcome]) -> Result<(), DeadLetterError> {
        let mut replays = Vec::new();
        let mut discards = Vec::new();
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
        let select = |of: &[usize]| Vec::from_iter(of.iter().map(|index| &batch[*index].letter));
        self.taking.prepare(&select(&replays), &select(&discards)).await?;
        // None is withdrawn: an acknowledgement that fails may still have reached the broker.
        let discarded = Vec::from_iter(select(&discards).into_iter().map(Discarded::dead_letter));
        self.bulk.discards.add(discarded).await?;
        let dead_letters = &self.taking.dead_letters;
        let messages: Result<_, _> =
            replays.iter().map(|index| dead_letters.replay_message(&batch[*index].message)).collect();
        let published = pipeline::publish(&*self.taking.publisher, messages?).await;

        let mut removals = vec![None; batch.len()];
        let mut failure = None;
        discards.into_iter().for_each(|index| removals[index] = Some(EvidenceKind::Discarded));
        for (index, result) in replays.into_iter().zip(published) {
            match result.map(|result| result.map_err(DeadLetterError::NotSent)) {
                Some(Ok(receipt)) => removals[index] = Some(EvidenceKind::Published(receipt)),
                Some(Err(error)) if error.is_of_one_dead_letter() => {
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
                (Ok(()), EvidenceKind::Published(_)) => *outcome = Outcome::Replayed,
                (Ok(()), _) => *outcome = Outcome::Discarded,
                (Err(error), _) => failure = failure.or(Some(error)),
            }
        }
        match failure {
            Some(error) => Err(error),
            None => Ok(()),
        }
    }
}

/// Identifies a message within one run. After a hash collision, the second message only waits for a later run.
fn fingerprint(dead_letter: &DeadLetter, message: &Message) -> u64 {
    let mut hasher = DefaultHasher::new();
    match &dead_letter.message_id {
        Some(id) => (id, &dead_letter.event_type).hash(&mut hasher),
        None => (&message.body, &message.key).hash(&mut hasher),
    }
    hasher.finish()
}
