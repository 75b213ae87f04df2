//! The script that assigns faults to points.

use std::collections::BTreeMap;
use std::future::{Future, pending};
use std::sync::Arc;

use aftercommit_core::Message;
use bytes::Bytes;
use parking_lot::{Mutex, MutexGuard};
use tokio::sync::Notify;

/// A kind of call from the code under test to a broker, store or handler.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[non_exhaustive]
pub enum Seam {
    /// [`Source::recv`](aftercommit_core::Source::recv).
    Recv,
    /// The store begins a transaction.
    Begin,
    /// The inbox claims messages, or the outbox claims events.
    Claim,
    /// The outbox claims previously refused events.
    ClaimRefused,
    /// The handler runs.
    Handle,
    /// The store runs its proof, the last statement before the commit.
    LastStatement,
    /// The store commits.
    Commit,
    /// [`Acker::ack`](aftercommit_core::Acker::ack).
    Ack,
    /// [`Acker::give_back`](aftercommit_core::Acker::give_back).
    GiveBack,
    /// [`Publisher::publish`](aftercommit_core::Publisher::publish).
    Publish,
    /// The outbox renews the lease on claimed events.
    Renew,
    /// The outbox marks events as published.
    Complete,
    /// [`Source::close`](aftercommit_core::Source::close).
    Close,
    /// The store commits a retry or a dead letter to the failure table.
    StoreFailure,
    /// The store commits messages that have not failed to the failure table, behind the rows of their keys.
    StoreWaiting,
    /// The store acquires, renews or releases keys of the failure table.
    LeaseRows,
    /// The store deletes rows of the failure table, inside their handler's transaction.
    RemoveRows,
}

/// The position of a point relative to its call.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Side {
    /// The call has not started.
    Before,
    /// The call has completed, but its result has not been returned.
    After,
}

/// A point in a run at which a fault can be injected.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct Point {
    /// The index of the point across all seams, in arrival order, from 0.
    pub number: usize,
    /// The kind of call.
    pub seam: Seam,
    /// Before or after the call.
    pub side: Side,
}

/// A fault to inject at a point.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Fault {
    /// Simulates process death: this call and all later calls through the script never return. Await
    /// [`Script::crashed`] to detect it.
    Crash,
    /// Before the call, skips it and returns an error. After the call, acts as [`LoseAnswer`](Self::LoseAnswer).
    Fail,
    /// Performs the call, then returns an error that leaves its outcome unknown.
    LoseAnswer,
    /// The call waits at this point until [`Script::release`].
    Delay,
}

/// What the caller of [`Script::point`] must do next. Crashes and delays are handled inside `point`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[must_use]
pub enum Action {
    /// Continue normally.
    Go,
    /// See [`Fault::Fail`].
    Fail,
    /// See [`Fault::LoseAnswer`].
    LoseAnswer,
}

/// An injected error, which records whether the call was performed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Injected {
    /// The call was skipped.
    #[error("injected: the call was skipped")]
    NotMade,
    /// The call was performed and its result discarded.
    #[error("injected: the response was lost")]
    AnswerLost,
}

/// Records the points of one simulated process and injects faults at them. Clones share state.
#[derive(Clone, Debug, Default)]
pub struct Script {
    shared: Arc<Shared>,
    /// The id of the message that calls through this clone belong to.
    message: Option<Bytes>,
}

#[derive(Debug, Default)]
struct Shared {
    state: Mutex<State>,
    changed: Notify,
}

#[derive(Debug, Default)]
struct State {
    /// Each point with the id of its message.
    trace: Vec<(Point, Option<Bytes>)>,
    faults: BTreeMap<usize, Fault>,
    planned: Vec<Planned>,
    fired: bool,
    crashed: Option<Point>,
    delayed: Option<Point>,
    released: bool,
}

/// A fault at the nth point of a seam and side, optionally counting only one message's points.
#[derive(Debug)]
struct Planned {
    seam: Seam,
    side: Side,
    message: Option<Bytes>,
    /// Seams that the message must already have completed more than `nth` times.
    earlier: Vec<Seam>,
    nth: usize,
    fault: Fault,
}

impl Planned {
    fn is_at(&self, point: Point, message: Option<&Bytes>, trace: &[(Point, Option<Bytes>)]) -> bool {
        let count = |seam, side| {
            let about = |about: &Option<Bytes>| self.message.is_none() || self.message == *about;
            trace.iter().filter(|(past, id)| (past.seam, past.side) == (seam, side) && about(id)).count()
        };
        let about = self.message.is_none() || self.message.as_ref() == message;
        about
            && (self.seam, self.side) == (point.seam, point.side)
            && count(self.seam, self.side) >= self.nth
            && self.earlier.iter().all(|seam| count(*seam, Side::After) > self.nth)
    }
}

impl State {
    /// Call before adding the point to the trace. A planned fault fires once.
    fn fault_at(&mut self, point: Point, message: Option<&Bytes>) -> Option<Fault> {
        let planned = self.planned.iter().position(|planned| planned.is_at(point, message, &self.trace));
        let planned = planned.map(|place| self.planned.remove(place).fault);
        self.faults.get(&point.number).copied().or(planned)
    }
}

impl Script {
    /// Creates a script without faults, which only records its points.
    #[must_use]
    pub fn record() -> Self {
        Self::default()
    }

    /// Adds a fault at the point with this number.
    #[must_use]
    pub fn with(self, number: usize, fault: Fault) -> Self {
        self.lock().faults.insert(number, fault);
        self
    }

    /// Adds a fault at the `nth` point (from 0) of a seam and side. Use this when point numbers vary between runs.
    #[must_use]
    pub fn at(self, seam: Seam, side: Side, nth: usize, fault: Fault) -> Self {
        self.lock().planned.push(Planned { seam, side, message: None, earlier: Vec::new(), nth, fault });
        self
    }

    /// Adds a fault at the first point of a seam and side after each of the `earlier` seams has completed.
    #[must_use]
    pub fn after(self, earlier: &[Seam], seam: Seam, side: Side, fault: Fault) -> Self {
        self.lock().planned.push(Planned {
            seam,
            side,
            message: None,
            earlier: earlier.to_vec(),
            nth: 0,
            fault,
        });
        self
    }

    /// Like [`at`](Self::at), but counts only points that handle, store, settle or publish the message with this id, or a copy of it.
    #[must_use]
    pub fn at_message(self, id: &str, seam: Seam, side: Side, nth: usize, fault: Fault) -> Self {
        self.at_step(id, (&[], seam, side), nth, fault)
    }

    /// Like [`at_message`](Self::at_message), but fires only after the message has completed each of the listed earlier
    /// seams more than `nth` times.
    ///
    /// This keeps the fault from hitting the message's copy, which can be settled before its own publish is confirmed.
    #[must_use]
    pub fn at_step(self, id: &str, step: (&[Seam], Seam, Side), nth: usize, fault: Fault) -> Self {
        let (earlier, seam, side) = (step.0.to_vec(), step.1, step.2);
        let message = Some(Bytes::copy_from_slice(id.as_bytes()));
        self.lock().planned.push(Planned { seam, side, message, earlier, nth, fault });
        self
    }

    /// A clone that attributes its calls to `message`.
    pub(super) fn about(&self, message: &Message) -> Self {
        Self { shared: Arc::clone(&self.shared), message: message.id.clone() }
    }

    /// The points recorded so far.
    #[must_use]
    pub fn trace(&self) -> Vec<Point> {
        self.lock().trace.iter().map(|(point, _)| *point).collect()
    }

    /// The recorded points that handle, store, settle or publish the message with this id, or a copy of it.
    #[must_use]
    pub fn trace_of(&self, id: &str) -> Vec<Point> {
        let state = self.lock();
        let about = |(_, message): &&(Point, Option<Bytes>)| message.as_deref() == Some(id.as_bytes());
        state.trace.iter().filter(about).map(|(point, _)| *point).collect()
    }

    /// Returns whether any fault has fired.
    #[must_use]
    pub fn has_fired(&self) -> bool {
        self.lock().fired
    }

    /// Records a point and applies its fault. Call it before and after each wrapped call.
    ///
    /// # Cancel safety
    /// The first poll records the point; cancelling has no further effect.
    pub async fn point(&self, seam: Seam, side: Side) -> Action {
        let Some((point, fault)) = self.arrive(seam, side) else { return pending().await };
        match fault {
            None => Action::Go,
            Some(Fault::Fail) => Action::Fail,
            Some(Fault::LoseAnswer) => Action::LoseAnswer,
            Some(Fault::Crash) => {
                self.change(|state| state.crashed = Some(point));
                pending().await
            }
            Some(Fault::Delay) => {
                self.change(|state| state.delayed = Some(point));
                self.until(|state| state.released.then_some(Action::Go)).await
            }
        }
    }

    /// Runs `call` between its two points. `error` converts an injected error to the caller's error type.
    ///
    /// # Errors
    /// The call's own error, or an injected one.
    ///
    /// # Cancel safety
    /// Cancel safe if `call` is.
    pub async fn across<T, E>(
        &self,
        seam: Seam,
        call: impl Future<Output = Result<T, E>>,
        error: impl FnOnce(Injected) -> E,
    ) -> Result<T, E> {
        let before = self.point(seam, Side::Before).await;
        if before == Action::Fail {
            return Err(error(Injected::NotMade));
        }
        let answer = call.await;
        let after = self.point(seam, Side::After).await;
        if before == Action::LoseAnswer || after != Action::Go {
            return Err(error(Injected::AnswerLost));
        }
        answer
    }

    /// Waits for a [`Fault::Crash`]. The test should then drop everything the simulated process holds and close its
    /// connections, as the operating system would.
    ///
    /// # Cancel safety
    /// Cancel safe.
    pub async fn crashed(&self) -> Point {
        self.until(|state| state.crashed).await
    }

    /// Waits until a call is blocked at a [`Fault::Delay`].
    ///
    /// # Cancel safety
    /// Cancel safe.
    pub async fn delayed(&self) -> Point {
        self.until(|state| state.delayed).await
    }

    /// Releases all current and future calls that reach a [`Fault::Delay`].
    pub fn release(&self) {
        self.change(|state| state.released = true);
    }

    /// Records a point. Returns `None` after a crash.
    fn arrive(&self, seam: Seam, side: Side) -> Option<(Point, Option<Fault>)> {
        let mut state = self.lock();
        if state.crashed.is_some() {
            return None;
        }
        let point = Point { number: state.trace.len(), seam, side };
        let fault = state.fault_at(point, self.message.as_ref());
        state.fired |= fault.is_some();
        state.trace.push((point, self.message.clone()));
        Some((point, fault))
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        self.shared.state.lock()
    }

    fn change(&self, change: impl FnOnce(&mut State)) {
        change(&mut self.lock());
        self.shared.changed.notify_waiters();
    }

    async fn until<T>(&self, check: impl Fn(&State) -> Option<T>) -> T {
        loop {
            let mut changed = std::pin::pin!(self.shared.changed.notified());
            // Register before checking, so that no notification is missed.
            changed.as_mut().enable();
            let found = check(&self.lock());
            if let Some(found) = found {
                return found;
            }
            changed.await;
        }
    }
}
