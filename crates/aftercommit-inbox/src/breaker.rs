//! The circuit breaker of one subscription.
//!
//! An outage and a run of bad messages differ only in what happens to the next message. So each new message is a probe, with a
//! linear backoff that passes a run in bounded time. Messages that have already failed are probed only if there is no new one.

mod streak;

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use aftercommit_core::dead_letter::{MAX_ERROR, readable};
use aftercommit_core::{ConsumerName, Failure, FailureClass, MessageId, Next, Signal, Subscription, inert};
use metrics::Gauge;
use tokio::sync::Notify;
use tokio::time::{Instant, sleep, timeout_at};

use self::streak::Streak;
use crate::lane::job::Failed;
use crate::metrics::{name, source_gauge};

/// The name in health checks.
pub(crate) const PART: &str = "circuit breaker";

/// What each new message that fails adds to the backoff.
const BACKOFF_STEP: Duration = Duration::from_millis(1);

/// Also how long a probe in flight delays the next.
const MAX_BACKOFF: Duration = Duration::from_secs(5);

/// The backoff for a message that has already failed is a quarter of the outage so far, and at least this.
const MIN_REPEAT_BACKOFF: Duration = Duration::from_millis(100);

/// Paces the messages that are deferred without a probe, since each costs a publish or a commit.
const DEFERRAL_INTERVAL: Duration = Duration::from_millis(20);

#[derive(Clone, Copy, Debug)]
pub(crate) struct Settings {
    pub(crate) selection: Selection,
    pub(crate) threshold: u32,
}

impl Default for Settings {
    fn default() -> Self {
        Self { selection: Selection::None, threshold: 5 }
    }
}

/// The transient failures that may be an outage.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Selection {
    None,
    All,
    If(fn(&Failure) -> bool),
}

/// What a lane does with a message.
pub(crate) enum Admission {
    /// Handle it; as a probe, unless the breaker is closed.
    Handle(Option<Probe>),
    /// Retry it later, so that the messages behind it can be probed.
    Defer,
}

/// A probe in flight. Dropping it without a result, as for a duplicate, admits the next at once.
pub(crate) struct Probe(Arc<Breaker>, Instant);

impl Drop for Probe {
    fn drop(&mut self) {
        if let Some(open) = &mut self.0.state().open {
            open.probing_since.take_if(|since| *since == self.1);
        }
        self.0.changed.notify_one();
    }
}

pub(crate) struct Breaker {
    settings: Settings,
    consumer: ConsumerName,
    /// How long a failed probe waits for its retry.
    pub(crate) probe_delay: Duration,
    /// The sum of the retry delays.
    retry_time: Duration,
    /// Whether a key stays blocked behind its dead letter, so that spending its attempts would let no message run.
    dead_letters_block: bool,
    state: Mutex<State>,
    /// Whether a success would change the state, so that the common case takes no lock.
    is_failing: AtomicBool,
    /// Queues the lanes that have a new message. The first waits for `changed`.
    probing: tokio::sync::Mutex<()>,
    changed: Notify,
    deferring: tokio::sync::Mutex<()>,
    signal: Signal,
    gauge: Gauge,
}

#[derive(Default)]
struct State {
    streak: Streak,
    open: Option<Open>,
}

struct Open {
    since: Instant,
    failed_at: Instant,
    probing_since: Option<Instant>,
    /// The one blocked key that spends attempts, and when it last failed.
    spending_key: Option<(Box<[u8]>, Instant)>,
}

impl Open {
    fn spends(&self, key: Option<&[u8]>) -> bool {
        self.spending_key.as_ref().is_some_and(|(spending, _)| Some(&**spending) == key)
    }
}

impl Breaker {
    pub(crate) fn new(settings: Settings, subscription: &Subscription, product: &'static str) -> Self {
        let signal = Signal::new(PART, "not used yet");
        signal.set_up();
        Self {
            settings,
            consumer: subscription.consumer.clone(),
            probe_delay: match subscription.retry.next(FailureClass::Transient, 1) {
                Next::After(delay) => delay,
                Next::Exhausted => Duration::from_secs(1),
            },
            dead_letters_block: subscription.retry.dead_letters_block(),
            retry_time: subscription.retry.longest(),
            state: Mutex::default(),
            is_failing: AtomicBool::new(false),
            probing: tokio::sync::Mutex::default(),
            changed: Notify::new(),
            deferring: tokio::sync::Mutex::default(),
            signal,
            gauge: source_gauge(name::CIRCUIT_OPEN, subscription, product),
        }
    }

    pub(crate) fn signal(&self) -> Signal {
        self.signal.clone()
    }

    pub(crate) fn is_open(&self) -> bool {
        self.is_failing.load(Ordering::Acquire) && self.state().open.is_some()
    }

    /// Waits for a message's turn. `blocked_key` is its key, if a failure blocks that. Cancel safe.
    pub(crate) async fn admit(self: &Arc<Self>, id: &MessageId, blocked_key: Option<&[u8]>) -> Admission {
        let is_repeat = {
            let state = self.state();
            state.streak.has_failed(id) && !state.open.as_ref().is_some_and(|open| open.spends(blocked_key))
        };
        let _turn = if is_repeat { &self.deferring } else { &self.probing }.lock().await;
        loop {
            match self.try_admit(is_repeat) {
                Ok(probe) => return Admission::Handle(probe),
                Err(_) if is_repeat => {
                    sleep(DEFERRAL_INTERVAL).await;
                    return self.try_admit(is_repeat).map_or(Admission::Defer, Admission::Handle);
                }
                Err(due) => drop(timeout_at(due, self.changed.notified()).await),
            }
        }
    }

    /// Fails with the time of the next probe.
    fn try_admit(self: &Arc<Self>, is_repeat: bool) -> Result<Option<Probe>, Instant> {
        let (mut state, now) = (self.state(), Instant::now());
        let State { streak, open: Some(open) } = &mut *state else { return Ok(None) };
        let mut backoff = BACKOFF_STEP * streak.len();
        if is_repeat {
            backoff = backoff.max((open.failed_at - open.since) / 4).max(MIN_REPEAT_BACKOFF);
        }
        let due =
            open.probing_since.map_or(open.failed_at + backoff.min(MAX_BACKOFF), |since| since + MAX_BACKOFF);
        if now < due {
            return Err(due);
        }
        open.probing_since = Some(now);
        Ok(Some(Probe(Arc::clone(self), now)))
    }

    /// Reports an open breaker as ready while it has nothing to probe, as when other instances have taken its messages over. Its next
    /// message is still a probe. Cancel safe.
    pub(crate) async fn monitor_idleness(self: Arc<Self>) {
        let limit = self.probe_delay.saturating_add(MAX_BACKOFF * 2);
        loop {
            sleep(MAX_BACKOFF).await;
            let state = self.state();
            if state
                .open
                .as_ref()
                .is_some_and(|open| open.probing_since.is_none() && open.failed_at.elapsed() > limit)
            {
                self.signal.set_up();
                self.gauge.set(0);
            }
        }
    }

    /// `began` is no later than the start of the call.
    pub(crate) fn record_success(&self, id: &MessageId, began: Instant) {
        if !self.is_failing.load(Ordering::Acquire) {
            return;
        }
        let mut state = self.state();
        self.is_failing.store(state.streak.end(id, began), Ordering::Release);
        if let Some(open) = state.open.take() {
            tracing::info!(consumer = %self.consumer, open_for = ?open.since.elapsed(), "a message succeeded; the circuit breaker is closed");
            self.signal.set_up();
            self.gauge.set(0);
            self.changed.notify_one();
        }
    }

    /// Returns whether the failure spends an attempt.
    pub(crate) fn record_failure(&self, id: &MessageId, blocked_key: Option<&[u8]>, failed: &Failed) -> bool {
        if !self.selects(failed) {
            return true;
        }
        let (mut state, now) = (self.state(), Instant::now());
        let streak = state.streak.add(id);
        self.is_failing.store(true, Ordering::Release);
        if streak < self.settings.threshold {
            return true;
        }
        let error = readable(&failed.error, MAX_ERROR);
        self.signal.set_down(format!("{streak} messages failed in a row: {error}"));
        self.gauge.set(1);
        let open = state.open.get_or_insert_with(|| {
            tracing::warn!(
                consumer = %self.consumer, messages = streak, error = %inert(&error),
                "different messages keep failing; the circuit breaker is open until a probe succeeds"
            );
            Open { since: now, failed_at: now, probing_since: None, spending_key: None }
        });
        open.failed_at = now;
        // That key has no more messages, or has moved to another instance.
        open.spending_key.take_if(|(_, at)| now - *at > self.retry_time.saturating_add(MAX_BACKOFF));
        let Some(key) = blocked_key.filter(|_| open.spending_key.is_none() || open.spends(blocked_key))
        else {
            return false;
        };
        // Without retries, each failure of that key would be a dead letter.
        if self.dead_letters_block || self.retry_time.is_zero() && open.spending_key.is_some() {
            return false;
        }
        open.spending_key = Some((key.into(), now));
        true
    }

    fn selects(&self, failed: &Failed) -> bool {
        let is_ordinary = failed.early.is_none() && !failed.broke_transaction && !failed.is_final;
        is_ordinary
            && failed.class == FailureClass::Transient
            && match self.settings.selection {
                Selection::None => false,
                Selection::All => true,
                Selection::If(is_outage) => failed.returned.as_deref().is_some_and(is_outage),
            }
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Drop for Breaker {
    fn drop(&mut self) {
        if self.is_open() {
            self.gauge.set(0);
        }
    }
}

#[cfg(test)]
mod tests;
