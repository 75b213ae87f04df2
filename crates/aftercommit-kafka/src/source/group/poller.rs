//! The two threads of a source: one that polls and never waits for a handler or an answer, and one that
//! commits and waits for answers.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};
use std::thread::{self, JoinHandle};
use std::time::{Duration, Instant};

use aftercommit_core::{BoxError, SourceError};
use rdkafka::consumer::{BaseConsumer, Consumer as _};
use tokio::sync::oneshot;

use super::commits::News;
use super::committed::remembered;
use super::membership::Terms;
use super::pacing::pace;
use crate::source::group::context::Context;
use crate::source::health::Part;
use crate::source::unparker::{Bell, Bells};

/// How long a thread sleeps that nobody wakes.
const IDLE: Duration = Duration::from_millis(250);

/// The pause after a commit that failed.
const PAUSE: Duration = Duration::from_millis(100);

/// How much longer a partition is kept for a commit that spares the next owner suspicions, and tells of nothing settled.
pub(crate) const TIDY_WITHIN: Duration = Duration::from_secs(5);

/// How long the broker is asked for what it remembers, by a client that has yet to find the group's coordinator.
pub(super) const ASK_WITHIN: Duration = Duration::from_secs(5);

/// Whether a source is to end, and by when.
#[derive(Clone, Debug, Default)]
pub(crate) struct Stopping(Arc<OnceLock<Instant>>);

impl Stopping {
    /// To be done with everything within this time from now on. Said twice, the first counts.
    pub(crate) fn within(&self, time: Duration) {
        let _ = self.0.set(Instant::now() + time);
    }

    pub(crate) fn deadline(&self) -> Option<Instant> {
        self.0.get().copied()
    }
}

/// Polls the client until it is told to stop.
pub(crate) struct Poller {
    pub(crate) client: Arc<BaseConsumer<Context>>,
    pub(crate) bells: Bells,
    pub(crate) stop: Stopping,
    pub(crate) terms: Terms,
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
        let (say_flushed, flushed) = oneshot::channel();
        let (say_gone, gone) = oneshot::channel();
        let done = Arc::new(AtomicBool::new(false));
        let committer = self.committer(name, Arc::clone(&done))?;
        thread::Builder::new().name(format!("kafka {name}")).spawn(move || {
            let flushed = self.run(|| !say_flushed.is_closed());
            // Nobody may wait for it: the source was dropped.
            let _ = say_flushed.send(flushed);
            done.store(true, Ordering::Release);
            self.bells.news.ring();
            if committer.join().is_err() {
                tracing::error!("the committing thread panicked");
            }
            // The last handle: leaves the group, which takes as long as the coordinator lets it.
            drop(self.client);
            let _ = say_gone.send(());
        })?;
        Ok(Closing { flushed, gone })
    }

    fn committer(&self, name: &str, done: Arc<AtomicBool>) -> Result<JoinHandle<()>, BoxError> {
        let (client, bell) = (Arc::clone(&self.client), self.bells.news.clone());
        let run = move || {
            bell.listen();
            while !done.load(Ordering::Acquire) {
                let shelf = &client.context().shelf;
                shelf.take_settlements();
                match client.context().commit(&client) {
                    Ok(true) => pace(shelf),
                    Ok(false) => Bell::sleep(IDLE),
                    Err(_) => thread::sleep(PAUSE),
                }
            }
        };
        Ok(thread::Builder::new().name(format!("kafka {name} commit")).spawn(run)?)
    }

    fn run(&self, is_awaited: impl Fn() -> bool) -> Result<(), SourceError> {
        self.bells.room.listen();
        let context = self.client.context();
        let deadline = loop {
            if let Some(deadline) = self.stop.deadline() {
                break deadline;
            }
            let due = context.turn(&self.client);
            let until = due.map(|due| due.saturating_duration_since(Instant::now()));
            Bell::sleep(until.map_or(IDLE, |until| until.min(IDLE)));
        };
        let flushed = self.flush(deadline, is_awaited);
        context.queues.clear();
        context.condition.set_down(Part::End, "the source is closed");
        flushed
    }

    /// Waits until what is settled is committed; what is not goes back to the broker.
    fn flush(&self, deadline: Instant, is_awaited: impl Fn() -> bool) -> Result<(), SourceError> {
        let context = self.client.context();
        let leaving = context.leave_all();
        let is_late = || Instant::now() >= deadline;
        let tidy_by = Instant::now() + TIDY_WITHIN;
        let is_tidy = || context.shelf.is_tidy(&leaving) || Instant::now() >= tidy_by;
        let is_done = || context.is_flushed(&leaving) && is_tidy();
        let mut owed = context.unflushed(&leaving);
        // A client that has forgotten all brokers gets no answer any more.
        while !is_done() && !is_late() && !context.has_forgotten() {
            context.turn(&self.client);
            Bell::sleep(Duration::from_millis(20));
            // The session may end before an answer comes. What was settled by then may be committed nevertheless.
            owed = Some(context.unflushed(&leaving)).filter(|news| !news.is_empty()).unwrap_or(owed);
        }
        let flushed = context.is_flushed(&leaving) || self.is_remembered(&owed, is_late, is_awaited);
        let why = context.why_unflushed(&owed);
        context.shelf.end(&leaving);
        if flushed {
            return Ok(());
        }
        let within = self.terms.config.close_within;
        let what = format!("what is settled could not be committed within {within:?}: {why}");
        Err(SourceError::Backend { what, source: None })
    }

    /// Whether all of this is committed, as far as the client knows or the broker says: an answer can be lost after the
    /// broker did what it was asked for.
    fn is_remembered(&self, owed: &News, is_late: impl Fn() -> bool, is_awaited: impl Fn() -> bool) -> bool {
        let is_committed = || owed.iter().all(|(assigned, position)| assigned.committed() >= *position);
        while !is_committed() && is_awaited() {
            match remembered(&self.terms, owed, ASK_WITHIN) {
                Ok(is_remembered) => return is_remembered,
                Err(_) if is_late() => break,
                Err(error) => {
                    tracing::debug!(
                        topic = self.terms.topics.own(),
                        error,
                        "asked in vain for the group's place"
                    );
                }
            }
            self.client.context().turn(&self.client);
            thread::sleep(PAUSE);
        }
        is_committed()
    }
}
