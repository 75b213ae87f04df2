//! A source's two threads. The polling thread never waits for a handler; the commit thread blocks on the broker's
//! responses.
//!
//! A blocking commit cannot be cancelled, and dropping a consumer blocks until it has left the group. Closing therefore waits
//! for both threads with a timeout. They can outlive it, for good if the client has lost its broker list, but do not keep the
//! process from exiting.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::{self, JoinHandle};
use std::time::{Duration, Instant};

use aftercommit_core::{BoxError, SourceError};
use rdkafka::consumer::{BaseConsumer, Consumer as _};
use tokio::sync::oneshot;

use super::commits::Uncommitted;
use super::committed::verify;
use super::context::{Context, RELEASE_TIMEOUT};
use crate::source::buffer::DeliveryBuffer;
use crate::source::health::Aspect;
use crate::source::unparker::{Unparker, Unparkers};

/// How long an idle thread parks.
const IDLE: Duration = Duration::from_millis(250);

/// The backoff after a failed request.
const BACKOFF: Duration = Duration::from_millis(100);

/// The timeout for verifying committed offsets with a new client, which must first find the coordinator.
pub(super) const VERIFY_TIMEOUT: Duration = Duration::from_secs(5);

const STEP: Duration = Duration::from_millis(5);

/// The next commit is postponed by at most this many steps.
const MAX_STEPS: usize = 10;

/// Fewer settlements during a commit or a step mean a slow stream, or a caller that waits for each commit.
const MIN_SETTLEMENTS: usize = 5;

/// Polls the client until it is told to stop.
pub(crate) struct Poller {
    pub(crate) client: Arc<BaseConsumer<Context>>,
    pub(crate) unparkers: Unparkers,
}

/// The threads' notifications to a closing source.
pub(crate) struct Closing {
    /// Whether everything settled was committed.
    pub(crate) flushed: oneshot::Receiver<Result<(), SourceError>>,
    /// The client has left the group and was dropped.
    pub(crate) gone: oneshot::Receiver<()>,
}

impl Poller {
    pub(crate) fn start(self, name: &str) -> Result<Closing, BoxError> {
        let (flushed_tx, flushed) = oneshot::channel();
        let (gone_tx, gone) = oneshot::channel();
        let done = Arc::new(AtomicBool::new(false));
        let committer = self.committer(name, Arc::clone(&done))?;
        thread::Builder::new().name(format!("kafka {name}")).spawn(move || {
            let flushed = self.run(|| !flushed_tx.is_closed());
            // Fails if the source was dropped without being closed.
            let _ = flushed_tx.send(flushed);
            done.store(true, Ordering::Release);
            self.unparkers.committer.unpark();
            if committer.join().is_err() {
                tracing::error!("the offset commit thread panicked");
            }
            // Dropping the last handle leaves the group, which blocks on the coordinator.
            drop(self.client);
            let _ = gone_tx.send(());
        })?;
        Ok(Closing { flushed, gone })
    }

    fn committer(&self, name: &str, done: Arc<AtomicBool>) -> Result<JoinHandle<()>, BoxError> {
        let (client, unparker) = (Arc::clone(&self.client), self.unparkers.committer.clone());
        let run = move || {
            unparker.register();
            while !done.load(Ordering::Acquire) {
                let buffer = &client.context().buffer;
                buffer.take_settlements();
                match client.context().commit(&client) {
                    Ok(true) => pace(buffer),
                    Ok(false) => Unparker::park(IDLE),
                    Err(_) => thread::sleep(BACKOFF),
                }
            }
        };
        Ok(thread::Builder::new().name(format!("kafka {name} commit")).spawn(run)?)
    }

    fn run(&self, is_awaited: impl Fn() -> bool) -> Result<(), SourceError> {
        self.unparkers.poller.register();
        let context = self.client.context();
        let deadline = loop {
            if let Some(deadline) = context.stop_signal.deadline() {
                break deadline;
            }
            let due = context.poll_once(&self.client);
            let until = due.map(|due| due.saturating_duration_since(Instant::now()));
            Unparker::park(until.map_or(IDLE, |until| until.min(IDLE)));
        };
        let flushed = self.flush(deadline, is_awaited);
        context.queues.clear();
        context.health.set_down(Aspect::End, "the source is closed");
        flushed
    }

    /// Waits until everything settled is committed. Unsettled records are redelivered to the next owner.
    fn flush(&self, deadline: Instant, is_awaited: impl Fn() -> bool) -> Result<(), SourceError> {
        let context = self.client.context();
        let revoked = context.revoke_all();
        let is_late = || Instant::now() >= deadline;
        let release_by = Instant::now() + RELEASE_TIMEOUT;
        let is_released = || context.buffer.is_released(&revoked) || Instant::now() >= release_by;
        let is_done = || context.is_flushed(&revoked) && is_released();
        let mut pending = context.unflushed(&revoked);
        // A client that lost its broker list gets no more responses.
        while !is_done() && !is_late() && !context.has_lost_brokers() {
            context.poll_once(&self.client);
            Unparker::park(Duration::from_millis(20));
            // Kept in case the session ends before the response: the commit may have been applied anyway.
            pending = Some(context.unflushed(&revoked)).filter(|now| !now.is_empty()).unwrap_or(pending);
        }
        let flushed = context.is_flushed(&revoked) || self.is_stored(&pending, is_late, is_awaited);
        let why = context.diagnose(&pending);
        context.buffer.end(&revoked);
        if flushed {
            return Ok(());
        }
        let within = context.settings.config.close_within;
        let what = format!("settled offsets could not be committed within {within:?}: {why}");
        Err(SourceError::Backend { what, source: None })
    }

    /// Whether all these positions are committed. Asks the broker if necessary, because a response can be lost after
    /// the commit was applied.
    fn is_stored(
        &self,
        pending: &Uncommitted,
        is_late: impl Fn() -> bool,
        is_awaited: impl Fn() -> bool,
    ) -> bool {
        let context = self.client.context();
        let is_committed =
            || pending.iter().all(|(assignment, position)| assignment.committed() >= *position);
        while !is_committed() && is_awaited() {
            match verify(&context.settings, pending, VERIFY_TIMEOUT) {
                Ok(is_stored) => return is_stored,
                Err(_) if is_late() => break,
                Err(error) => {
                    tracing::debug!(
                        topic = context.settings.topics.source(),
                        error,
                        "failed to verify the committed offsets; retrying"
                    );
                }
            }
            context.poll_once(&self.client);
            thread::sleep(BACKOFF);
        }
        is_committed()
    }
}

/// Called after a commit. Postpones the next one while settlements keep arriving: each commit costs the broker
/// a replicated write, and no lane waits for one.
fn pace(buffer: &DeliveryBuffer) {
    for _ in 0..MAX_STEPS {
        if buffer.take_settlements() < MIN_SETTLEMENTS || !buffer.can_postpone_commit() {
            return;
        }
        thread::sleep(STEP);
    }
}
