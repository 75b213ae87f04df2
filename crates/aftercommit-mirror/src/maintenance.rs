//! Retries and reports a mirror's deferred rows, whether or not events arrive. It also pauses the mirror after a gap, and expires
//! key changes.

use std::collections::BTreeSet;
use std::time::Duration;

use aftercommit::core::driver::facts::Loss;
use aftercommit::core::driver::inert;
use aftercommit::core::{BoxError, Broker, Signal, StoreError};
use aftercommit::inbox::driver::Session as _;
use aftercommit::{Health, Subscription};
use aftercommit_diagnostics::command::CommandError;
use aftercommit_diagnostics::{command, describe};
use async_trait::async_trait;
use metrics::gauge;
use rand::rngs::StdRng;
use rand::{RngExt as _, SeedableRng as _};
use time::OffsetDateTime;
use tokio::time::error::Elapsed;
use tokio::time::{Instant, sleep, timeout};
use tokio_util::sync::CancellationToken;

use super::history::{Retained, STARTED_LATE};
use super::records::{MAX_RECORDS, Scope};
use super::state::{KEY_CHANGE, OVERFLOW, PARTITION, Partition, State, parse};
use super::writer::Writer;
use super::{Background, Mirror, MirrorStore};

const DEFERRED_ROWS: &str = "aftercommit_mirror_deferred_rows";

const INTERVAL: Duration = Duration::from_secs(1);
const MAX_INTERVAL: Duration = Duration::from_secs(5);

/// For a server that stops responding without closing the connection.
const READ_TIMEOUT: Duration = Duration::from_secs(10);

/// For a retry or an expiry, which can concern many rows.
const DEADLINE: Duration = Duration::from_mins(5);

/// A retry locks its partitions, so after one that wrote nothing, the next waits this many times as long as it took.
const IDLE_FACTOR: u32 = 4;

/// How long a retry writes changes one by one.
///
/// On PostgreSQL a batch waits only 500 ms for its partition, and after that timeout the consumer reduces its batch size.
const RETRY_BUDGET: Duration = if cfg!(test) { Duration::MAX } else { Duration::from_millis(200) };

/// The records of the overflow that each retry includes.
const PAGE: usize = if cfg!(test) { 1 } else { MAX_RECORDS };

/// The size of the largest overflow that is loaded at once, to write rows that exchange their values.
const MAX_TOGETHER_BYTES: usize = 32 << 20;

/// Partitions are usually not this far apart.
const UNREADY_AFTER_SECONDS: i64 = 5;

/// It has to outlast the lag between two partitions, and between an event and its resend.
const KEY_CHANGE_RETENTION: Duration = Duration::from_hours(30 * 24);
const EXPIRY_INTERVAL: Duration = Duration::from_hours(1);

/// Each partition's record, with its name.
type Partitions = Vec<(String, Partition)>;

/// How far the retries have come through the overflow.
#[derive(Default)]
pub(super) struct Pass {
    last: String,
    /// The records so far, up to [`MAX_TOGETHER_BYTES`].
    names: BTreeSet<String>,
    bytes: usize,
    /// The number of retries so far, including those of earlier passes.
    retries: u64,
}

impl Pass {
    /// The change with which the next retry starts, in case it has no time for all.
    ///
    /// A fixed step could skip the same changes of a page in every pass. The seed keeps a simulation reproducible.
    fn next_start(&mut self) -> usize {
        self.retries += 1;
        StdRng::seed_from_u64(self.retries).random_range(..usize::MAX)
    }

    /// Starts the next pass, and returns the records of this one.
    fn finish(&mut self) -> BTreeSet<String> {
        let next = Self { retries: self.retries, ..Self::default() };
        std::mem::replace(self, next).names
    }
}

enum Attempt {
    Each { first: usize },
    Together,
}

pub(crate) struct Maintenance<S> {
    store: S,
    mirror: Mirror,
    scope: Scope,
    signal: Signal,
}

#[async_trait(?Send)]
impl<S: MirrorStore> Background for Maintenance<S> {
    fn source(&self) -> &str {
        &self.scope.source
    }

    fn signal(&self) -> &Signal {
        &self.signal
    }

    async fn run(&self, consumer: &Health, stop: &CancellationToken) {
        let mut next_expiry = Instant::now() + EXPIRY_INTERVAL;
        let mut pass = Pass::default();
        while let Some(mut partitions) = stop.run_until_cancelled(self.partitions()).await {
            let began = Instant::now();
            let known = partitions.as_deref().unwrap_or_default();
            if let Err(error) = self.report_gaps(known).await {
                tracing::warn!(error = %inert(describe(&*error)), "failed to record a gap; retrying");
            }
            let has_deferred = known.iter().any(|(_, it)| it.deferred_count() > 0);
            let mut written = 0;
            if has_deferred && !consumer.is_paused() {
                // A lane's locks can prevent it. That matters only if rows stay deferred, which is reported.
                match self.retry(known, &mut pass).await {
                    Ok(count) => written = count,
                    Err(error) => {
                        tracing::warn!(error = %inert(describe(&*error)), "failed to retry the deferred rows")
                    }
                }
                partitions = self.partitions().await;
            } else if !has_deferred && began >= next_expiry {
                next_expiry = began + EXPIRY_INTERVAL;
                partitions = self.expire(KEY_CHANGE_RETENTION).await.and(partitions);
            }
            self.report(match partitions {
                Ok(partitions) => self.overdue(&partitions),
                Err(error) => Some(format!("failed to use inbox_mirror: {}", describe(&*error))),
            });
            let idle = (began.elapsed() * IDLE_FACTOR).clamp(INTERVAL, MAX_INTERVAL);
            // Other rows may have waited for those that were written.
            let pause = if written > 0 { began.elapsed().min(idle) } else { idle };
            stop.run_until_cancelled(sleep(pause)).await;
        }
    }
}

impl<S: MirrorStore> Maintenance<S> {
    pub(crate) fn new(store: S, mirror: Mirror, scope: Scope) -> Self {
        let signal = Signal::up("mirror");
        Self { store, mirror, scope, signal }
    }

    /// Reads what the source retains, and reports a gap if the mirror is new and cannot read its first events.
    pub(crate) async fn check_start(
        &self,
        broker: &dyn Broker,
        subscription: &Subscription,
    ) -> Result<Retained, CommandError> {
        let records = self.store.page(&self.scope, PARTITION, "", 1).await;
        let is_new = records.map_err(CommandError::context("failed to read inbox_mirror"))?.is_empty();
        let retained = match broker.history(subscription).await {
            Ok(history) => Retained::of(&history),
            // Only a first start can show that gap, so only it waits for the answer.
            Err(error) if is_new && error.is_retryable() => {
                return Err(CommandError::context("failed to read the source's history")(error));
            }
            Err(error) => {
                tracing::warn!(error = %inert(describe(&error)), "failed to read the source's history, so a gap in it may go unreported");
                Retained::default()
            }
        };
        if is_new && retained.has_gap_at_start() {
            self.report_gap(STARTED_LATE).await.map_err(CommandError::context("failed to record a gap"))?;
        }
        Ok(retained)
    }

    /// Moves the gaps that were committed with their events to the status.
    async fn report_gaps(&self, partitions: &[(String, Partition)]) -> Result<(), BoxError> {
        for (name, partition) in partitions {
            let Some(gap) = &partition.progress.gap else { continue };
            self.report_gap(gap).await?;
            let mut session = self.begin().await?;
            let cleared = async {
                let mut state = State::new(Some(&self.scope));
                state.lock_partitions::<S>(session.connection(), [name.clone()].into()).await?;
                state.partition(name).progress.gap.take_if(|it| it == gap);
                state.save::<S>(session.connection()).await
            };
            let cleared = timeout(DEADLINE, cleared).await;
            self.finish(session, cleared).await?;
        }
        Ok(())
    }

    /// Pauses the consumer, unless the status already has this gap: each partition may notice it, also after an operator has resumed.
    ///
    /// The operator ends the pause, and not a comparison, because both a repair and a comparison need a running mirror.
    async fn report_gap(&self, gap: &str) -> Result<(), StoreError> {
        let Scope { consumer, source, .. } = &self.scope;
        let control = self.store.consumer_control();
        let loss = Loss::gap(gap);
        let losses = control.reports().await?.losses.unwrap_or_default();
        let is_reported = losses.iter().any(|it| {
            it.consumer == consumer.as_str() && it.source == *source && it.loss.partition == loss.partition
        });
        if is_reported {
            return Ok(());
        }
        let reason = format!(
            "{} may differ from its original: {gap}; run `aftercommit consumer resume --consumer {consumer}`, then \
             `aftercommit mirror verify`, and repair the copy",
            self.mirror.table
        );
        // In this order, so that an interruption cannot leave a reported gap without its pause.
        control.pause(consumer, &reason).await?;
        control.record_losses(consumer, source, &[loss]).await?;
        command::warn(format!("warning: paused the consumer, because {reason}"));
        Ok(())
    }

    /// Deletes the key changes that are older than `age`.
    pub(super) async fn expire(&self, age: Duration) -> Result<(), BoxError> {
        let expired = timeout(DEADLINE, self.store.expired(&self.scope, KEY_CHANGE, age)).await??;
        for names in expired.chunks(MAX_RECORDS) {
            let mut session = self.begin().await?;
            let deleted =
                timeout(DEADLINE, S::remove(session.connection(), &self.scope, names, Some(age))).await;
            self.finish(session, deleted).await?;
        }
        Ok(())
    }

    pub(super) async fn partitions(&self) -> Result<Partitions, BoxError> {
        let mut all = Vec::new();
        for record in timeout(READ_TIMEOUT, self.store.list(&self.scope, PARTITION)).await?? {
            let partition = parse(&record)?.unwrap_or_default();
            all.push((record.0, partition));
        }
        Ok(all)
    }

    /// Retries the changes in the partitions' own records and in the next page of the overflow. Returns the number that it wrote.
    pub(super) async fn retry(
        &self,
        partitions: &[(String, Partition)],
        pass: &mut Pass,
    ) -> Result<usize, BoxError> {
        let waiting = partitions.iter().filter(|(_, it)| it.deferred_count() > 0);
        let waiting = BTreeSet::from_iter(waiting.map(|(name, _)| name.clone()));
        let mut page = Vec::new();
        if partitions.iter().any(|(_, it)| it.overflow > 0) {
            page = timeout(READ_TIMEOUT, self.store.page(&self.scope, OVERFLOW, &pass.last, PAGE)).await??;
        }
        let is_last_page = page.len() < PAGE;
        pass.bytes += page.iter().map(|(_, value)| value.len()).sum::<usize>();
        let names = BTreeSet::from_iter(page.into_iter().map(|(name, _)| name));
        pass.last = names.last().cloned().unwrap_or_default();
        if pass.bytes <= MAX_TOGETHER_BYTES {
            pass.names.extend(names.iter().cloned());
        }
        let has_earlier_pages = pass.names.len() > names.len();
        let each = Attempt::Each { first: pass.next_start() };
        let mut written = self.write_deferred(waiting.clone(), names, each).await?;
        if is_last_page {
            let all = pass.finish();
            if has_earlier_pages {
                written += self.write_deferred(waiting, all, Attempt::Together).await?;
            }
        }
        Ok(written)
    }

    async fn write_deferred(
        &self,
        partitions: BTreeSet<String>,
        overflow: BTreeSet<String>,
        attempt: Attempt,
    ) -> Result<usize, BoxError> {
        let mut session = self.begin().await?;
        let retried = async {
            let db = session.connection();
            let mut writer =
                Writer::begin(&self.store, db, &self.mirror, State::new(Some(&self.scope))).await?;
            writer.load(partitions, overflow).await?;
            let count = match attempt {
                Attempt::Each { first } => writer.retry(first, RETRY_BUDGET).await?,
                Attempt::Together => writer.retry_together().await?,
            };
            writer.finish().await.map(|()| count)
        };
        let retried = timeout(DEADLINE, retried).await;
        self.finish(session, retried).await
    }

    async fn begin(&self) -> Result<S::Session, BoxError> {
        let mut session = self.store.open().await?;
        session.begin().await?;
        Ok(session)
    }

    /// Commits if the statements succeeded in time.
    async fn finish<T>(
        &self,
        mut session: S::Session,
        result: Result<Result<T, impl Into<BoxError>>, Elapsed>,
    ) -> Result<T, BoxError> {
        let Ok(result) = result else {
            // As at a handler's deadline: the connection is closed, so nothing is committed.
            session.discard();
            return Err(format!("the statements did not finish within {DEADLINE:?}").into());
        };
        if result.is_ok() {
            session.prove_and_commit(&self.scope.consumer, &[]).await?
        } else {
            session.rollback().await?
        }
        result.map_err(Into::into)
    }

    fn overdue(&self, partitions: &[(String, Partition)]) -> Option<String> {
        let Scope { consumer, source, .. } = self.scope.clone();
        let count: usize = partitions.iter().map(|(_, it)| it.deferred_count()).sum();
        gauge!(DEFERRED_ROWS, "consumer" => consumer.to_string(), "source" => source).set(count as f64);
        let oldest = partitions.iter().flat_map(|(_, it)| &it.deferred).min_by_key(|it| it.since)?;
        let is_overdue = OffsetDateTime::now_utc().unix_timestamp() - oldest.since >= UNREADY_AFTER_SECONDS;
        is_overdue.then(|| format!("a change is deferred: {}", oldest.reason))
    }

    fn report(&self, problem: Option<String>) {
        match problem.map(|problem| inert(problem).to_string()) {
            unchanged if unchanged == self.signal.reason() => {}
            Some(problem) => {
                command::warn(format!("warning: {problem}"));
                self.signal.set_down(problem);
            }
            None => {
                command::inform(format!("no change of {} is overdue any more", self.mirror.table));
                self.signal.set_up();
            }
        }
    }
}
