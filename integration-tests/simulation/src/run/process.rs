//! A simulated process: a group of tasks that are frozen and killed together.

use std::any::Any;
use std::future::poll_fn;
use std::pin::pin;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};
use std::task::{Context, Poll, Waker};

use aftercommit_core::BoxFuture;
use aftercommit_core::driver::environment::{self, Environment};
use parking_lot::Mutex;
use rand::Rng;
use time::OffsetDateTime;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use super::recorder::{RUNNING, Recorder};
use crate::history::{Exit, Kind};

/// A process that is polled this often at one instant is in a busy loop, which would stop the clock for ever.
const MAX_POLLS: usize = 200_000;
/// A partitioned broker may deliver every earlier retry copy again, and skipping those takes no virtual time.
const POLLS_PER_COPY: usize = 50;

pub(super) struct Process {
    pub(super) instance: Option<usize>,
    recorder: Arc<Recorder>,
    exited: CancellationToken,
    /// Every poll reads this, and the token would take a lock.
    has_exited: AtomicBool,
    state: Mutex<State>,
    statics: OnceLock<Box<dyn Any + Send + Sync>>,
}

#[derive(Default)]
struct State {
    /// While it is frozen, the tasks that were woken.
    suspended: Option<Vec<Waker>>,
    polls: usize,
    checked_at: Option<Instant>,
    /// The count of polls by which the clock must have advanced from there.
    max_polls: usize,
}

impl Process {
    pub(super) fn new(recorder: &Arc<Recorder>, instance: Option<usize>) -> Arc<Self> {
        let (recorder, exited) = (Arc::clone(recorder), CancellationToken::new());
        Arc::new(Self {
            instance,
            recorder,
            exited,
            has_exited: AtomicBool::new(false),
            state: Mutex::default(),
            statics: OnceLock::new(),
        })
    }

    /// No task is polled again. Dropping them closes the process's connections, as its kernel would.
    pub(super) fn exit(&self, exit: Exit) {
        if !self.has_exited.swap(true, Ordering::Relaxed) {
            self.recorder.record(self.instance, Kind::Exited(exit));
            self.exited.cancel();
        }
    }

    pub(super) fn has_exited(&self) -> bool {
        self.has_exited.load(Ordering::Relaxed)
    }

    pub(super) fn freeze(&self) {
        self.state.lock().suspended.get_or_insert_default();
    }

    pub(super) fn resume(&self) {
        self.state.lock().suspended.take().into_iter().flatten().for_each(Waker::wake);
    }

    pub(super) fn is_frozen(&self) -> bool {
        self.state.lock().suspended.is_some()
    }

    fn may_run(&self, context: &Context<'_>) -> bool {
        let mut state = self.state.lock();
        if let Some(suspended) = &mut state.suspended {
            suspended.push(context.waker().clone());
            return false;
        }
        state.polls += 1;
        if state.polls.is_multiple_of(MAX_POLLS) {
            let has_clock_advanced = state.checked_at.replace(Instant::now()) != Some(Instant::now());
            if has_clock_advanced {
                state.max_polls = state.polls + MAX_POLLS + POLLS_PER_COPY * self.recorder.copies();
            } else if state.polls >= state.max_polls {
                self.exit(Exit::Failed("it is in a busy loop".to_owned()));
            }
        }
        !self.has_exited()
    }

    fn poll_task(self: &Arc<Self>, task: &mut BoxFuture<'_, ()>, context: &mut Context<'_>) -> Poll<()> {
        let poll = std::panic::AssertUnwindSafe(|| task.as_mut().poll(context));
        self.enter(|| std::panic::catch_unwind(poll)).unwrap_or_else(|_| {
            self.exit(Exit::Failed("a task panicked".to_owned()));
            Poll::Ready(())
        })
    }

    fn enter<T>(self: &Arc<Self>, run: impl FnOnce() -> T) -> T {
        RUNNING.set(self.instance);
        let result = environment::scope(self.clone(), run);
        RUNNING.set(None);
        result
    }
}

impl Environment for Process {
    fn now_utc(&self) -> OffsetDateTime {
        self.recorder.now_utc()
    }

    fn with_rng(&self, draw: &mut dyn FnMut(&mut dyn Rng)) {
        draw(&mut *self.recorder.random());
    }

    fn adopt<'a>(self: Arc<Self>, mut task: BoxFuture<'a, ()>) -> BoxFuture<'a, ()> {
        Box::pin(async move {
            let (mut exited, mut is_registered) = (pin!(self.exited.cancelled()), false);
            poll_fn(|context| {
                if self.may_run(context) && self.poll_task(&mut task, context).is_ready() || self.has_exited()
                {
                    return Poll::Ready(());
                }
                // A task's waker never changes, so one registration is enough.
                if std::mem::replace(&mut is_registered, true) {
                    Poll::Pending
                } else {
                    exited.as_mut().poll(context)
                }
            })
            .await;
            self.enter(|| drop(task));
        })
    }

    fn process_state(&self) -> &OnceLock<Box<dyn Any + Send + Sync>> {
        &self.statics
    }
}
