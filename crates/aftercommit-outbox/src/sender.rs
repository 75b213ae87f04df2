//! Bounds concurrent publishes and tracks the broker's health.
//!
//! Normally all lanes publish concurrently. Unanswered events may mean an outage, or one bad message over which the
//! broker closed the channel. The sender then enters *isolation*: it publishes one event at a time until as many have
//! been answered, so that the bad message is identified and refused. While even single events are unanswered, it backs
//! off.
//!
//! An unresponsive destination does not cause isolation; see [`StalledDestinations`].

mod log_throttle;
pub(crate) mod ordering;
pub(crate) mod outcome;
mod publish;
mod stalled;
pub(crate) mod unroutable;

use std::sync::Arc;
use std::time::Duration;

use aftercommit_core::driver::backoff::delay;
use aftercommit_core::{Publisher, Signal};
use metrics::Counter;
use parking_lot::Mutex;
use tokio::sync::{OwnedRwLockReadGuard, OwnedRwLockWriteGuard, RwLock, Semaphore};
use tokio::time::Instant;

use crate::lane::kind::LaneKind;
use crate::moves::MoveTarget;
use crate::sender::log_throttle::LogThrottle;
use crate::sender::outcome::PublishOutcome;
use crate::sender::stalled::StalledDestinations;
use crate::sender::unroutable::{AllowedUnroutable, RemovedBindings};
use crate::store::BYTES;

const INITIAL_BACKOFF: Duration = Duration::from_millis(100);
const MAX_BACKOFF: Duration = Duration::from_secs(5);

/// A closed channel or connection is reported sooner than this, so a longer wait is attributed to the destination.
const STALL_THRESHOLD: Duration = Duration::from_secs(5);

pub(crate) struct Sender {
    publisher: Box<dyn Publisher>,
    /// The broker's name, for spans.
    system: &'static str,
    publish_timeout: Duration,
    slow_after: Duration,
    /// One slot per publish in flight. Slow publishes release theirs early.
    window: Semaphore,
    /// A separate window for events that were refused before.
    retry_window: Semaphore,
    permits: Arc<RwLock<()>>,
    isolation: Mutex<IsolationState>,
    signal: Signal,
    /// When a publish of either sender last ended without a response.
    unanswered_at: Arc<Mutex<Instant>>,
    stalled: Arc<StalledDestinations>,
    log_throttle: Arc<LogThrottle>,
    is_for_stalled: bool,
    allowed_unroutable: AllowedUnroutable,
    removed_bindings: Arc<RemovedBindings>,
    /// Counts the allowed unroutable events.
    unroutable: Counter,
    topic_prefix: String,
}

#[derive(Clone, Copy, Debug, Default)]
struct IsolationState {
    /// How many events are still to be published in isolation.
    remaining: usize,
    /// How many isolated publishes in a row were unanswered.
    consecutive_failures: u32,
    /// Whether a full scan found no fresh events.
    found_no_fresh: bool,
    /// Whether a full scan found no retries.
    found_no_retries: bool,
    last_response: Option<Instant>,
}

/// Permission to publish a batch alongside other lanes, or one event in isolation.
pub(crate) enum SendPermit {
    Shared { _guard: OwnedRwLockReadGuard<()> },
    Exclusive { _guard: OwnedRwLockWriteGuard<()> },
}

impl SendPermit {
    pub(crate) const fn is_isolated(&self) -> bool {
        matches!(self, Self::Exclusive { .. })
    }
}

impl Sender {
    pub(crate) fn new(
        system: &'static str,
        publisher: Box<dyn Publisher>,
        publish_timeout: Duration,
        in_flight: usize,
    ) -> Self {
        let window = || Semaphore::new(in_flight.min(Semaphore::MAX_PERMITS));
        Self {
            publisher,
            system,
            publish_timeout,
            slow_after: STALL_THRESHOLD.min(publish_timeout / 2),
            window: window(),
            retry_window: window(),
            permits: Arc::default(),
            isolation: Mutex::default(),
            signal: Signal::up("broker"),
            unanswered_at: Arc::new(Mutex::new(Instant::now())),
            stalled: Arc::default(),
            log_throttle: Arc::default(),
            is_for_stalled: false,
            topic_prefix: String::new(),
            allowed_unroutable: AllowedUnroutable::default(),
            removed_bindings: Arc::default(),
            unroutable: Counter::noop(),
        }
    }

    /// Makes these events count as published if no queue takes them.
    pub(crate) fn allow_unroutable(self, allowed_unroutable: AllowedUnroutable, unroutable: Counter) -> Self {
        Self { allowed_unroutable, unroutable, ..self }
    }

    pub(crate) fn removed_bindings(&self) -> Arc<RemovedBindings> {
        Arc::clone(&self.removed_bindings)
    }

    pub(crate) fn topic_prefix(self, topic_prefix: String) -> Self {
        Self { topic_prefix, ..self }
    }

    /// Creates the sender for stalled destinations, which shares this one's health signal and stall tracking.
    pub(crate) fn for_stalled(&self, publisher: Box<dyn Publisher>, in_flight: usize) -> Self {
        Self {
            signal: self.signal(),
            unanswered_at: Arc::clone(&self.unanswered_at),
            stalled: Arc::clone(&self.stalled),
            log_throttle: Arc::clone(&self.log_throttle),
            is_for_stalled: true,
            allowed_unroutable: self.allowed_unroutable.clone(),
            removed_bindings: self.removed_bindings(),
            unroutable: self.unroutable.clone(),
            topic_prefix: self.topic_prefix.clone(),
            ..Self::new(self.system, publisher, self.publish_timeout, in_flight)
        }
    }

    /// Returns `None` unless the broker has its queues in tables.
    pub(crate) fn move_target(&self) -> Option<MoveTarget> {
        Some(MoveTarget::new(self.publisher.queue_tables()?, self.topic_prefix.clone()))
    }

    /// An event that fits in a claim is read even if it is too large, because the publisher's own error names its setting.
    pub(crate) fn max_payload(&self) -> usize {
        self.publisher.max_message_size().map_or(usize::MAX, |max| max.max(BYTES))
    }

    pub(crate) const fn is_for_stalled(&self) -> bool {
        self.is_for_stalled
    }

    pub(crate) fn stalled(&self) -> &StalledDestinations {
        &self.stalled
    }

    pub(crate) fn log_throttle(&self) -> &LogThrottle {
        &self.log_throttle
    }

    pub(crate) fn signal(&self) -> Signal {
        self.signal.clone()
    }

    /// Waits for a permit, backing off while the broker is unresponsive. Cancel safe.
    pub(crate) async fn permit(&self) -> SendPermit {
        loop {
            if self.isolation.lock().remaining == 0 {
                let permit = SendPermit::Shared { _guard: Arc::clone(&self.permits).read_owned().await };
                // The previous permit holder may have started isolation.
                if self.isolation.lock().remaining == 0 {
                    return permit;
                }
                continue;
            }
            let permit = SendPermit::Exclusive { _guard: Arc::clone(&self.permits).write_owned().await };
            let isolation = *self.isolation.lock();
            if let Some(step) = isolation.consecutive_failures.checked_sub(1) {
                tokio::time::sleep(delay(step, INITIAL_BACKOFF, MAX_BACKOFF)).await;
            }
            if isolation.remaining > 0 {
                return permit;
            }
        }
    }

    /// Updates the health signal and isolation state from publish outcomes.
    pub(crate) fn observe(&self, is_isolated: bool, outcomes: &[PublishOutcome]) {
        let has_response = outcomes.iter().any(PublishOutcome::is_answered);
        let mut isolation = self.isolation.lock();
        if has_response {
            isolation.last_response = Some(Instant::now());
        }
        let responded_recently = isolation.last_response.is_some_and(|at| at.elapsed() < STALL_THRESHOLD);
        let unanswered = outcomes.iter().find_map(PublishOutcome::unknown);
        if unanswered.is_some() {
            *self.unanswered_at.lock() = Instant::now();
        }
        match unanswered {
            _ if has_response => self.signal.set_up(),
            // Stalled destinations are expected not to answer.
            Some((error, _)) if !responded_recently && !self.is_for_stalled => {
                self.signal.set_down(error.to_string())
            }
            _ => {}
        }
        let is_suspect = |outcome: &&PublishOutcome| {
            outcome.unknown().is_some_and(|(_, destination)| !self.stalled.contains(destination))
        };
        let suspects = outcomes.iter().filter(is_suspect).count();
        if suspects > 0 {
            if is_isolated {
                isolation.consecutive_failures = isolation.consecutive_failures.saturating_add(1);
            } else {
                isolation.remaining += suspects;
                isolation.found_no_fresh = false;
                isolation.found_no_retries = false;
            }
            return;
        }
        if has_response {
            isolation.consecutive_failures = 0;
        }
        if is_isolated && isolation.consecutive_failures == 0 {
            // For stalled destinations, an exclusive permit covers one event per destination.
            let sent = outcomes.iter().filter(|outcome| outcome.is_sent()).count();
            isolation.remaining = isolation.remaining.saturating_sub(sent);
        }
    }

    /// Reports an empty full scan. Isolation ends when no lane finds anything, because another relay has the suspects.
    pub(crate) fn nothing_is_due(&self, permit: &SendPermit, kind: LaneKind) {
        let mut isolation = self.isolation.lock();
        if !permit.is_isolated() || isolation.consecutive_failures > 0 {
            return;
        }
        isolation.found_no_fresh |= matches!(kind, LaneKind::Fresh | LaneKind::All);
        isolation.found_no_retries |= matches!(kind, LaneKind::Retry | LaneKind::All);
        if isolation.found_no_fresh && isolation.found_no_retries {
            isolation.remaining = 0;
        }
    }

    /// When the last publish was unanswered, if the broker counts as unavailable.
    pub(crate) fn last_failure(&self) -> Option<Instant> {
        (!self.signal.is_up()).then(|| *self.unanswered_at.lock())
    }

    /// Ends an outage and its backoff without a publish, unless another publish has failed since `last_failure`.
    pub(crate) fn end_outage(&self, last_failure: Instant) {
        let mut isolation = self.isolation.lock();
        if self.last_failure() == Some(last_failure) {
            isolation.consecutive_failures = 0;
            self.signal.set_up();
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};

    use aftercommit_core::{Destination, Message, Outgoing, PublishError, Receipt};
    use async_trait::async_trait;

    use super::*;
    use crate::lane::lease::Lease;
    use crate::sender::ordering::Run;
    use crate::sender::outcome::Progress;
    use crate::store::{Claimed, Place};

    struct Unresponsive;

    #[async_trait]
    impl Publisher for Unresponsive {
        async fn publish(&self, _message: Outgoing) -> Result<Receipt, PublishError> {
            std::future::pending().await
        }
    }

    /// Confirms after one second, and records the ids and the peak concurrency.
    #[derive(Clone, Default)]
    struct Slow {
        received: Arc<Mutex<Vec<String>>>,
        waiting: Arc<AtomicUsize>,
        max_waiting: Arc<AtomicUsize>,
    }

    #[async_trait]
    impl Publisher for Slow {
        async fn publish(&self, message: Outgoing) -> Result<Receipt, PublishError> {
            let id = message.message.id.as_deref().unwrap_or_default();
            self.received.lock().push(String::from_utf8_lossy(id).into_owned());
            let waiting = self.waiting.fetch_add(1, Ordering::Relaxed) + 1;
            self.max_waiting.fetch_max(waiting, Ordering::Relaxed);
            tokio::time::sleep(Duration::from_secs(1)).await;
            self.waiting.fetch_sub(1, Ordering::Relaxed);
            Ok(Receipt::new(message.destination, None))
        }
    }

    #[tokio::test(start_paused = true)]
    async fn publishes_respect_the_in_flight_limit_and_the_lease() {
        let slow = Slow::default();
        let publish_timeout = Duration::from_secs(5);
        let sender = Sender::new("any", Box::new(slow.clone()), publish_timeout, 10);
        let (events, run) = run(100);
        // Ten per second; the last ones start when the lease ends.
        let outcomes = publish_all(&sender, &events, &run, Duration::from_secs(5)).await;
        assert_eq!(slow.max_waiting.load(Ordering::Relaxed), 10);
        assert_eq!(outcomes.iter().filter(|outcome| outcome.is_sent()).count(), 60);
    }

    #[tokio::test(start_paused = true)]
    async fn publishes_start_in_order_beyond_the_in_flight_limit() {
        let slow = Slow::default();
        let sender = Sender::new("any", Box::new(slow.clone()), Duration::from_secs(5), 300);
        let (events, run) = run(1000);
        let outcomes = publish_all(&sender, &events, &run, LEASE).await;
        assert_eq!(outcomes.len(), 1000);
        let received = slow.received.lock();
        assert!(received.iter().eq(events.iter().map(|event| &event.id)), "{received:?}");
    }

    #[tokio::test(start_paused = true)]
    async fn renewal_lets_no_event_overtake_a_skipped_one() {
        let second = Duration::from_secs(1);
        let is_over = AtomicBool::new(false);
        let sender = Sender::new("any", Box::new(Slow::default()), 5 * second, 10);
        let events = run(2).0;
        let lease = Lease::begin(second / 2);
        let progress = Progress::default();
        tokio::time::advance(second).await;
        assert!(sender.publish(&events[0], &lease, &is_over, &progress, &|| {}).await.0.is_none());
        lease.renewed_at(second);
        assert!(sender.publish(&events[1], &lease, &is_over, &progress, &|| {}).await.0.is_none());
        assert!(matches!(
            sender.publish(&events[1], &lease, &AtomicBool::new(false), &progress, &|| {}).await,
            (Some(Ok(())), false)
        ));
    }

    /// `count` events that may be published concurrently.
    fn run(count: usize) -> (Vec<Claimed>, Run) {
        let event = |id: usize| Claimed::new(id.to_string(), Destination::new("x"), Message::new("{}"));
        ((0..count).map(event).collect(), Run { events: (0..count).collect(), one_by_one: false })
    }

    const LEASE: Duration = Duration::from_secs(60);

    async fn publish_all(
        sender: &Sender,
        events: &[Claimed],
        run: &Run,
        duration: Duration,
    ) -> Vec<PublishOutcome> {
        let progress = Progress::default();
        sender.publish_run(run, events, &Lease::begin(duration), &progress).await;
        assert_eq!(progress.queued.load(Ordering::Relaxed), 0);
        progress.take()
    }

    #[tokio::test(start_paused = true)]
    async fn each_unconfirmed_event_causes_one_isolated_publish() {
        let sender = Sender::new("any", Box::new(Unresponsive), Duration::from_secs(1), 10);
        let permit = sender.permit().await;
        assert!(!permit.is_isolated());
        sender.observe(
            false,
            &[PublishOutcome::answered(0), PublishOutcome::unanswered(0), PublishOutcome::unanswered(0)],
        );
        assert!(sender.signal.is_up(), "one event got a response");
        sender.observe(false, &[PublishOutcome::unanswered(0)]);
        assert!(sender.signal.is_up(), "an event got a response recently");
        drop(permit);
        for _ in 0..3 {
            let permit = sender.permit().await;
            assert!(permit.is_isolated());
            sender.observe(true, &[PublishOutcome::answered(0)]);
        }
        assert!(!sender.permit().await.is_isolated());
    }

    #[tokio::test(start_paused = true)]
    async fn stalled_destination_causes_no_isolation_and_recovers() {
        let sender = Sender::new("any", Box::new(Unresponsive), Duration::from_secs(10), 10);
        let (events, run) = run(1);
        sender.observe(false, &publish_all(&sender, &events, &run, LEASE).await);
        assert_eq!(sender.stalled().all(), [Place::One(Destination::new("x"))]);
        assert!(!sender.signal.is_up() && !sender.permit().await.is_isolated());
        let stalled_sender = sender.for_stalled(Box::new(Slow::default()), 10);
        let outcomes = publish_all(&stalled_sender, &events, &run, LEASE).await;
        stalled_sender.observe(false, &outcomes);
        stalled_sender.stalled().remove_recovered(&events, &outcomes);
        assert!(sender.signal.is_up() && sender.stalled().all().is_empty());
    }

    #[tokio::test(start_paused = true)]
    async fn slow_publish_releases_its_slot() {
        let sender = Sender::new("any", Box::new(Unresponsive), Duration::from_secs(30), 1);
        let (events, run) = run(1);
        let started = Instant::now();
        let both = futures_util::future::join(publish_all(&sender, &events, &run, LEASE), async {
            drop(sender.window.acquire().await.unwrap());
            started.elapsed()
        });
        assert!(both.await.1 < Duration::from_secs(30));
    }

    #[tokio::test(start_paused = true)]
    async fn backoff_grows_while_the_broker_is_unresponsive() {
        let sender = Sender::new("any", Box::new(Unresponsive), Duration::from_secs(1), 10);
        sender.observe(false, &[PublishOutcome::unanswered(0)]);
        assert!(!sender.signal.is_up());
        for _ in 0..10 {
            drop(sender.permit().await);
            sender.observe(true, &[PublishOutcome::unanswered(0)]);
        }
        let started = Instant::now();
        drop(sender.permit().await);
        assert!(started.elapsed() >= MAX_BACKOFF / 2);
        sender.observe(true, &[PublishOutcome::answered(0)]);
        assert!(sender.signal.is_up());
        assert!(!sender.permit().await.is_isolated());
    }
}
