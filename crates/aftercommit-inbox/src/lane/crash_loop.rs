//! Crash-loop detection.
//!
//! A message that kills its process leaves no failure behind and is redelivered. Each crash makes the next try more careful:
//!
//! 1. A first delivery costs nothing extra.
//! 2. A redelivered message is a *suspect*. A start is recorded before it is handled and forgotten afterwards, for many
//!    suspects at once. They run at full speed, in parallel and in batches.
//! 3. A suspect that still has a start was in a lane during another crash. It runs in isolation: only one such message at a
//!    time in the process, so that further crashes are charged to their cause.
//! 4. During its last start, the subscription calls no other handler either. If that crashes too, it is dead-lettered.

use std::sync::{Arc, LazyLock};
use std::time::Duration;

use aftercommit_core::driver::{chain, inert};
use aftercommit_core::{FailureClass, Hint, MessageId, Redelivered};
use tokio::sync::{Mutex, OwnedMutexGuard, OwnedRwLockReadGuard, OwnedRwLockWriteGuard, RwLock};
use tokio::time::{Instant, timeout};
use tokio_util::sync::{CancellationToken, DropGuard};

use crate::environment;
use crate::job::{Failed, Job, Verdict};
use crate::lane::Lane;
use crate::lane::batch_size::BATCH_BUDGET;
use crate::panic::catch;

/// The maximum number of messages that a lane takes at once in order to record their starts together.
const MAX_LOOKAHEAD: usize = 32;
/// How long one isolated message may delay another subscription's. Its database may be unavailable.
const MAX_ISOLATION: Duration = Duration::from_secs(60);

/// How long dead-lettering a crashed message waits for the running suspects, and then makes them wait.
const MAX_DEAD_LETTER_WAIT: Duration = Duration::from_secs(1);

/// Shared by all consumers of a process, because a crash ends them all.
#[derive(Clone, Default)]
struct Locks {
    /// Held by the isolated message.
    isolation: Arc<Mutex<()>>,
    /// Shared by the lanes that run suspects in parallel, and held alone while a crashed message is dead-lettered. If a suspect
    /// killed the process between that publish and its acknowledgement, the dead letter would be stored twice.
    suspects: Arc<RwLock<()>>,
}

fn locks() -> Locks {
    static LOCKS: LazyLock<Locks> = LazyLock::new(Locks::default);
    environment::process_state(&*LOCKS)
}

async fn admit(started: &[MessageId]) -> Option<OwnedRwLockReadGuard<()>> {
    if started.is_empty() { None } else { Some(locks().suspects.read_owned().await) }
}

/// The locks of a subscription's calls.
#[derive(Clone, Default)]
pub(crate) struct Calls {
    /// Held by its isolated message.
    isolation: Arc<Mutex<()>>,
    /// Shared by the handler calls, and held alone for a message's last start.
    running: Arc<RwLock<()>>,
}

/// The locks of an isolated message. Those of its own subscription do not expire, or another message's crash would be charged to a
/// slow one.
pub(super) struct Isolation {
    _subscription: OwnedMutexGuard<()>,
    _running: Option<OwnedRwLockWriteGuard<()>>,
    _process: DropGuard,
}

async fn lock_isolation(calls: Calls, is_last: bool) -> Isolation {
    let subscription = calls.isolation.lock_owned().await;
    let process = locks().isolation.lock_owned().await;
    let running = if is_last { timeout(MAX_ISOLATION, calls.running.write_owned()).await.ok() } else { None };
    let done = CancellationToken::new();
    let ended = done.clone();
    environment::spawn(async move {
        let _ = timeout(MAX_ISOLATION, ended.cancelled()).await;
        drop(process);
    });
    Isolation { _subscription: subscription, _running: running, _process: done.drop_guard() }
}

impl Lane {
    /// Processes the jobs, with a start on record for each suspect meanwhile.
    pub(super) async fn process_jobs(&mut self, jobs: Vec<Job>) {
        let began = Instant::now();
        let taken = jobs.len();
        let started = self.record_first_starts(&jobs).await;
        let _guard = (!started.is_empty()).then(|| self.forget_at_shutdown(started.clone()));
        self.run_in_order(jobs, &started).await;
        self.forget_starts(&started).await;
        // With slow handlers the bookkeeping is negligible, and messages taken early would wait while other lanes are idle.
        let next = if began.elapsed() < BATCH_BUDGET { taken * 2 } else { taken / 2 };
        let look_ahead =
            !started.is_empty() && self.context.settings.max_wait.is_zero() && !self.mode.is_leased();
        self.lookahead = if look_ahead { next.min(MAX_LOOKAHEAD) } else { 0 };
    }

    /// Waits while another message has its last start. Returns `None` if the lane is stopping or the jobs are lost.
    pub(super) async fn enter_call(&mut self, jobs: &[Job]) -> Option<Option<OwnedRwLockReadGuard<()>>> {
        match Arc::clone(&self.context.calls.running).try_read_owned() {
            Err(_) if self.isolated.is_none() => {
                self.wait(jobs, Arc::clone(&self.context.calls.running).read_owned()).await.map(Some)
            }
            guard => Some(guard.ok()),
        }
    }

    /// Isolates the suspects that are not in `started`. Messages that fail to decode go last so that they do not split
    /// a batch, unless their key blocks or their rows record the order.
    async fn run_in_order(&mut self, jobs: Vec<Job>, started: &[MessageId]) {
        let mut batch = Vec::with_capacity(jobs.len());
        let mut undecodable = Vec::new();
        let mut admitted = admit(started).await;
        for job in jobs {
            if self.is_suspect(&job) && started.binary_search(job.counter_key()).is_err() {
                self.run_jobs(std::mem::take(&mut batch)).await;
                drop(admitted);
                self.isolate(job).await;
                admitted = admit(started).await;
                continue;
            }
            match self.decode(&job) {
                Ok(()) => batch.push(job),
                Err(failed) if self.context.blocks_key(&job) || self.context.storage_for(&job).is_some() => {
                    self.run_jobs(std::mem::take(&mut batch)).await;
                    self.settle_undecodable(job, failed).await;
                }
                Err(failed) => undecodable.push((job, failed)),
            }
        }
        self.run_jobs(batch).await;
        for (job, failed) in undecodable {
            self.settle_undecodable(job, failed).await;
        }
    }

    pub(super) fn is_suspect(&self, job: &Job) -> bool {
        job.deliveries.first().filter(|_| job.id_error.is_none()).is_some_and(|delivery| {
            match delivery.redelivered {
                Redelivered::No => false,
                Redelivered::Yes => true,
                // Some sources report every delivery as unknown.
                Redelivered::Unknown => self.context.policy.capabilities.hint != Hint::Never,
            }
        })
    }

    /// Decoding can kill the process too, so a suspect's start must be recorded first.
    fn decode(&self, job: &Job) -> Result<(), Failed> {
        let poison = |reason| Failed::new(FailureClass::Poison, reason);
        if let Some(error) = job.id_error.as_ref().or(job.conversion_error.as_ref()) {
            return Err(poison(error.clone()));
        }
        self.context.settings.check_body(&job.message).map_err(poison)?;
        match catch(|| self.mode.decode(&job.message)) {
            Ok(decoded) => decoded.map_err(Failed::from),
            Err(panic) => Err(poison(format!("decoding panicked: {panic}"))),
        }
    }

    async fn isolate(&mut self, job: Job) {
        let Some(job) = self.unblocked(vec![job]).pop() else { return };
        let key = job.counter_key().clone();
        let counters =
            self.connection.call(&key, |session, consumer, key| session.counters(consumer, key)).await;
        let is_last =
            counters.is_some_and(|it| it.starts > 0 && it.starts + 1 == self.context.policy.retry.starts());
        let locking = lock_isolation(self.context.calls.clone(), is_last);
        let Some(isolation) = self.wait(std::slice::from_ref(&job), locking).await else {
            return self.settle_jobs(vec![(job, Verdict::Stopped)]).await;
        };
        match self.record_start(&key).await {
            None => self.settle_jobs(vec![(job, Verdict::Stopped)]).await,
            Some(0) if job.generated_key.is_none() => {
                let verdict = self.verdict_of_recorded(&job).await;
                self.settle_jobs(vec![(job, verdict)]).await;
                self.forget_starts(&[key]).await;
            }
            Some(starts) if starts > self.context.policy.retry.starts() => {
                let error = format!("the process crashed {starts} times while handling the message");
                let failed = Failed::new(FailureClass::Crash, error);
                let _alone = timeout(MAX_DEAD_LETTER_WAIT, locks().suspects.write_owned()).await;
                self.settle_jobs(vec![(job, Verdict::Failed(failed))]).await;
                let _ = timeout(MAX_DEAD_LETTER_WAIT, self.context.settler.dead_letters_finished()).await;
            }
            Some(_) => {
                let _guard = self.forget_at_shutdown(vec![key.clone()]);
                self.isolated = Some((key, isolation));
                match self.decode(&job) {
                    Ok(()) => self.run_jobs(vec![job]).await,
                    Err(failed) => self.settle_undecodable(job, failed).await,
                }
                self.end_isolation().await;
            }
        }
    }

    pub(super) async fn end_isolation(&mut self) {
        if let Some((key, _lock)) = self.isolated.take() {
            self.forget_starts(&[key]).await;
        }
    }

    /// Returns the message's starts as [`Session::record_start`](crate::store::Session::record_start) does, or `None` on shutdown.
    ///
    /// A request that got no response may have been counted, so repeating it would invent a crash. The message runs instead.
    async fn record_start(&mut self, key: &MessageId) -> Option<u32> {
        match self
            .connection
            .call_once(key, |session, consumer, key| session.record_start(consumer, key))
            .await
        {
            Ok(starts) => Some(starts),
            Err(error) => self.connection.recover(&error, 0).await.then_some(1),
        }
    }

    /// Returns the sorted keys of the suspects that had no start on record.
    async fn record_first_starts(&mut self, jobs: &[Job]) -> Vec<MessageId> {
        let mut keys: Vec<_> = jobs.iter().filter(|job| self.is_suspect(job)).map(Job::counter_key).collect();
        // The last permitted start must be isolated, or a crash would dead-letter the other suspects too.
        if keys.is_empty() || self.context.policy.retry.starts() == 1 {
            return Vec::new();
        }
        keys.sort_unstable();
        keys.dedup();
        let first = self
            .connection
            .call(&keys, |session, consumer, keys| session.record_first_starts(consumer, keys))
            .await;
        keys.into_iter()
            .zip(first.unwrap_or_default())
            .filter(|(_, first)| *first)
            .map(|(key, _)| key.clone())
            .collect()
    }

    async fn forget_starts(&mut self, keys: &[MessageId]) {
        if !keys.is_empty() {
            let keys = Vec::from_iter(keys);
            self.connection
                .call(&keys, |session, consumer, keys| session.forget_starts_of(consumer, keys))
                .await;
        }
    }

    /// Until the guard is dropped, a shutdown forgets these starts at once, on another connection. The process may exit
    /// before a slow handler returns, and that is not a crash.
    fn forget_at_shutdown(&self, keys: Vec<MessageId>) -> DropGuard {
        let store = Arc::clone(&self.connection.store);
        let consumer = self.context.consumer.clone();
        let stop = self.context.stop.clone();
        let done = CancellationToken::new();
        let guard = done.clone().drop_guard();
        environment::spawn(async move {
            let open = async {
                stop.cancelled().await;
                store.open().await
            };
            let Some(session) = done.run_until_cancelled(open).await else { return };
            let forget = async { session?.forget_starts_of(&consumer, &Vec::from_iter(&keys)).await };
            if let Err(error) = forget.await {
                tracing::warn!(%consumer, error = %inert(chain(&error)), "failed to reset the crash count of messages in flight");
            }
        });
        guard
    }
}
