//! The two threads of a source: one that polls and never waits for a handler or an answer, and one that
//! commits and waits for answers.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::{self, JoinHandle};
use std::time::{Duration, Instant};

use aftercommit_core::{BoxError, SourceError};
use rdkafka::consumer::{BaseConsumer, Consumer as _};
use tokio::sync::oneshot;

use super::commits::Uncommitted;
use super::committed::verify;
use super::context::{Context, RELEASE_TIMEOUT, StopSignal};
use crate::source::buffer::DeliveryBuffer;
use crate::source::health::Aspect;
use crate::source::settings::SourceSettings;
use crate::source::unparker::{Unparker, Unparkers};

/// How long a thread sleeps that nobody wakes.
const IDLE: Duration = Duration::from_millis(250);

/// The pause after a commit that failed.
const BACKOFF: Duration = Duration::from_millis(100);

/// How long the broker is asked for what it remembers, by a client that has yet to find the group's coordinator.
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
    pub(crate) stop: StopSignal,
    pub(crate) settings: SourceSettings,
}

/// What a closing source hears from its threads.
pub(crate) struct Closing {
    /// Whether everything settled was committed.
    pub(crate) flushed: oneshot::Receiver<Result<(), SourceError>>,
    /// The client has left the group and is gone.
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
            // Nobody may wait for it: the source was dropped.
            let _ = flushed_tx.send(flushed);
            done.store(true, Ordering::Release);
            self.unparkers.committer.unpark();
            if committer.join().is_err() {
                tracing::error!("the committing thread panicked");
            }
            // The last handle: leaves the group, which takes as long as the coordinator lets it.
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
            if let Some(deadline) = self.stop.deadline() {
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

    /// Waits until what is settled is committed; what is not goes back to the broker.
    fn flush(&self, deadline: Instant, is_awaited: impl Fn() -> bool) -> Result<(), SourceError> {
        let context = self.client.context();
        let revoked = context.revoke_all();
        let is_late = || Instant::now() >= deadline;
        let release_by = Instant::now() + RELEASE_TIMEOUT;
        let is_released = || context.buffer.is_released(&revoked) || Instant::now() >= release_by;
        let is_done = || context.is_flushed(&revoked) && is_released();
        let mut pending = context.unflushed(&revoked);
        // A client that has forgotten all brokers gets no answer any more.
        while !is_done() && !is_late() && !context.has_lost_brokers() {
            context.poll_once(&self.client);
            Unparker::park(Duration::from_millis(20));
            // The session may end before an answer comes. What was settled by then may be committed nevertheless.
            pending = Some(context.unflushed(&revoked))
                .filter(|uncommitted| !uncommitted.is_empty())
                .unwrap_or(pending);
        }
        let flushed = context.is_flushed(&revoked) || self.is_stored(&pending, is_late, is_awaited);
        let why = context.diagnose(&pending);
        context.buffer.end(&revoked);
        if flushed {
            return Ok(());
        }
        let within = self.settings.config.close_within;
        let what = format!("what is settled could not be committed within {within:?}: {why}");
        Err(SourceError::Backend { what, source: None })
    }

    /// Whether all of this is committed, as far as the client knows or the broker says: an answer can be lost after the
    /// broker did what it was asked for.
    fn is_stored(
        &self,
        pending: &Uncommitted,
        is_late: impl Fn() -> bool,
        is_awaited: impl Fn() -> bool,
    ) -> bool {
        let is_committed =
            || pending.iter().all(|(assignment, position)| assignment.committed() >= *position);
        while !is_committed() && is_awaited() {
            match verify(&self.settings, pending, VERIFY_TIMEOUT) {
                Ok(is_stored) => return is_stored,
                Err(_) if is_late() => break,
                Err(error) => {
                    tracing::debug!(
                        topic = self.settings.topics.source(),
                        error,
                        "asked in vain for the group's place"
                    );
                }
            }
            self.client.context().poll_once(&self.client);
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
