//! When a relay polls, in virtual time.

use std::ops::RangeInclusive;
use std::sync::{Arc, Mutex};
use std::time::{Duration, SystemTime};

use aftercommit_core::driver::facts::{RecurringRecord, RelayHeartbeat};
use aftercommit_core::{Broker as _, Destination, Fault, Message, StoreError, Subscription};
use aftercommit_memory::{MemoryBroker, Settings, Time};
use aftercommit_outbox::driver::routes::{RecordedConsumer, RouteRecord};
use aftercommit_outbox::driver::{Backlog, ClaimRequest, Claimed, Token, Unsent, WakeHandle};
use aftercommit_outbox::{Cancellation, Event, OutboxStore, Relay, Running};
use async_trait::async_trait;
use rand::rngs::StdRng;
use rand::{RngExt as _, SeedableRng as _};
use test_support::model::in_virtual_time;
use time::OffsetDateTime;
use tokio::time::{Instant, sleep};

const SECOND: Duration = Duration::from_secs(1);
const MILLI: Duration = Duration::from_millis(1);
const NO_ROUTES: &str = "these relays require no consumer";

#[derive(Default)]
struct State {
    due: Vec<Claimed>,
    /// For each claim of fresh events, whether it was a poll.
    claims: Vec<bool>,
    /// The time from a claim's snapshot to its response.
    claim_time: Duration,
    is_read_only: bool,
    completed_at: Option<Instant>,
}

#[derive(Clone, Default)]
struct Outbox(Arc<Mutex<State>>);

#[async_trait]
impl OutboxStore for Outbox {
    type Connection = ();

    fn product(&self) -> &'static str {
        "test"
    }

    async fn check(&self) -> Result<(), StoreError> {
        Ok(())
    }

    async fn append(&self, (): &mut (), _: &[Event]) -> Result<(), StoreError> {
        unreachable!("the tests add their events directly")
    }

    async fn schedule(&self, (): &mut (), _: &[Event], _: SystemTime) -> Result<(), StoreError> {
        unreachable!("the tests add their events directly")
    }

    async fn cancel(&self, (): &mut (), _: &str) -> Result<Cancellation, StoreError> {
        Ok(Cancellation::NotFound)
    }

    fn wake_relays(&self) {}

    async fn forward_wake_ups(&self, _: WakeHandle) {}

    async fn claim(
        &self,
        _: &Token,
        _: Duration,
        wanted: &ClaimRequest<'_>,
    ) -> Result<Vec<Claimed>, StoreError> {
        let (events, claim_time) = {
            let mut state = self.0.lock().unwrap();
            let is_fresh = wanted.refused == Some(false);
            let must_write = !wanted.is_poll || (is_fresh && !state.due.is_empty());
            if state.is_read_only && must_write {
                return Err(StoreError::new(Fault::Unavailable, "the database is read-only"));
            }
            if !is_fresh {
                return Ok(Vec::new());
            }
            state.claims.push(wanted.is_poll);
            (std::mem::take(&mut state.due), state.claim_time)
        };
        if !claim_time.is_zero() {
            sleep(claim_time).await;
        }
        Ok(events)
    }

    async fn renew(&self, _: &Token, ids: &[&str], _: Duration) -> Result<usize, StoreError> {
        Ok(ids.len())
    }

    async fn complete(&self, _: &Token, ids: &[&str]) -> Result<usize, StoreError> {
        self.0.lock().unwrap().completed_at = Some(Instant::now());
        Ok(ids.len())
    }

    async fn put_back(&self, _: &Token, events: &[Unsent]) -> Result<usize, StoreError> {
        Ok(events.len())
    }

    async fn prune(&self, _: Duration, _: usize) -> Result<usize, StoreError> {
        Ok(0)
    }

    async fn backlog(&self) -> Result<Backlog, StoreError> {
        Ok(Backlog::default())
    }

    async fn record_heartbeat(&self, _: &RelayHeartbeat) -> Result<(), StoreError> {
        Ok(())
    }

    async fn recorded_consumers(&self) -> Result<Vec<RecordedConsumer>, StoreError> {
        Ok(Vec::new())
    }

    async fn running_relays(&self) -> Result<Vec<RelayHeartbeat>, StoreError> {
        Ok(Vec::new())
    }

    async fn last_relay(&self) -> Result<Option<RelayHeartbeat>, StoreError> {
        Ok(None)
    }

    async fn recurring(&self) -> Result<Vec<RecurringRecord>, StoreError> {
        unreachable!("the relay has no recurring events")
    }

    async fn advance_recurring(
        &self,
        _: Option<&RecurringRecord>,
        _: &RecurringRecord,
        _: &[Event],
    ) -> Result<bool, StoreError> {
        unreachable!("the relay has no recurring events")
    }

    async fn now(&self) -> Result<OffsetDateTime, StoreError> {
        Ok(OffsetDateTime::now_utc())
    }

    async fn route(&self, _: &Subscription) -> Result<Option<RouteRecord>, StoreError> {
        unreachable!("{NO_ROUTES}")
    }

    async fn record_missing(&self, _: &Subscription, _: Option<OffsetDateTime>) -> Result<(), StoreError> {
        unreachable!("{NO_ROUTES}")
    }

    async fn record_verified(
        &self,
        _: &Subscription,
        _: OffsetDateTime,
        _: Option<i64>,
    ) -> Result<(), StoreError> {
        unreachable!("{NO_ROUTES}")
    }

    async fn revoke_claims(&self, _: Duration) -> Result<(), StoreError> {
        unreachable!("{NO_ROUTES}")
    }

    async fn republish(&self, _: RangeInclusive<OffsetDateTime>, _: usize) -> Result<usize, StoreError> {
        unreachable!("{NO_ROUTES}")
    }

    async fn prune_before(&self, _: OffsetDateTime, _: Duration, _: usize) -> Result<usize, StoreError> {
        unreachable!("{NO_ROUTES}")
    }
}

impl Outbox {
    async fn start(&self, configure: fn(Relay<Self>) -> Relay<Self>) -> Running {
        let broker = MemoryBroker::with_settings(Settings { time: Time::Real, ..Settings::default() });
        broker.declare(&Subscription::topic("billing", "orders").unwrap()).await.unwrap();
        configure(Relay::new(self.clone())).start(Arc::new(broker)).await.unwrap()
    }

    /// Adds an event that this many claims have taken before.
    fn add(&self, earlier_claims: u32) {
        let mut event = Claimed::new("1", Destination::new("orders"), Message::new("{}"));
        event.claims += earlier_claims;
        let mut state = self.0.lock().unwrap();
        state.completed_at = None;
        state.due.push(event);
    }

    /// Returns the time from now until the last event is published.
    async fn latency(&self) -> Duration {
        let start = Instant::now();
        loop {
            if let Some(at) = self.0.lock().unwrap().completed_at {
                return at - start;
            }
            sleep(MILLI).await;
        }
    }

    /// Returns the number of polls in the next second, which must have no other claim.
    async fn polls_per_second(&self) -> usize {
        self.0.lock().unwrap().claims.clear();
        sleep(SECOND).await;
        let claims = &self.0.lock().unwrap().claims;
        assert!(claims.iter().all(|is_poll| *is_poll));
        claims.len()
    }
}

#[test]
fn polls_are_quick_after_events_and_slow_when_idle() {
    in_virtual_time(async {
        let outbox = Outbox::default();
        let _relay = outbox.start(|relay| relay).await;
        let mut random = StdRng::seed_from_u64(1);
        outbox.add(0);
        assert!(outbox.latency().await <= 250 * MILLI);
        for _ in 0..200 {
            let pause = random.random_range(0..2000) * MILLI;
            sleep(pause).await;
            outbox.add(0);
            let latency = outbox.latency().await;
            assert!(latency <= (pause / 10).max(5 * MILLI) + MILLI, "{latency:?} after {pause:?}");
        }
        sleep(3 * SECOND).await;
        assert_eq!(outbox.polls_per_second().await, 4);
    });
}

#[test]
fn only_one_lane_polls_quickly() {
    in_virtual_time(async {
        let outbox = Outbox::default();
        let relay = outbox.start(|relay| relay.lanes(8)).await;
        // Each wake-up goes to another lane.
        for _ in 0..16 {
            outbox.add(0);
            relay.wake();
            outbox.latency().await;
        }
        let polls = outbox.polls_per_second().await;
        assert!((30..=50).contains(&polls), "{polls}");
    });
}

#[test]
fn explicit_interval_and_repeated_claims_cause_no_quick_polls() {
    in_virtual_time(async {
        let fixed = Outbox::default();
        let _fixed = fixed.start(|relay| relay.poll_every(250 * MILLI)).await;
        let backing_off = Outbox::default();
        let _backing_off = backing_off.start(|relay| relay).await;
        for (outbox, earlier_claims) in [(fixed, 0), (backing_off, 1)] {
            outbox.add(earlier_claims);
            outbox.latency().await;
            let polls = outbox.polls_per_second().await;
            assert!((3..=5).contains(&polls), "{polls}");
        }
    });
}

#[test]
fn slow_polls_take_at_most_a_third_of_a_connection() {
    in_virtual_time(async {
        let outbox = Outbox::default();
        outbox.0.lock().unwrap().claim_time = 50 * MILLI;
        let relay = outbox.start(|relay| relay.lanes(1)).await;
        outbox.add(0);
        outbox.latency().await;
        let polls = outbox.polls_per_second().await;
        assert!((5..=7).contains(&polls), "{polls}");
        let keep_waking = async {
            for _ in 0..1000 {
                relay.wake();
                sleep(MILLI).await;
            }
        };
        let (polls, ()) = tokio::join!(outbox.polls_per_second(), keep_waking);
        assert!((6..=7).contains(&polls), "{polls} with wake-ups");
    });
}

#[test]
fn wake_up_during_a_claim_is_not_lost() {
    in_virtual_time(async {
        let outbox = Outbox::default();
        outbox.0.lock().unwrap().claim_time = SECOND;
        let relay = outbox.start(|relay| relay.poll_every(3600 * SECOND)).await;
        sleep(SECOND / 2).await;
        assert_eq!(outbox.0.lock().unwrap().claims.len(), 2, "both lanes have their snapshots");
        outbox.add(0);
        relay.wake();
        // The remainder of that claim, the pause after it, and the next claim.
        assert_eq!(outbox.latency().await, SECOND / 2 + 250 * MILLI + SECOND);
    });
}

#[test]
fn empty_polls_do_not_hide_that_claims_fail() {
    in_virtual_time(async {
        let outbox = Outbox::default();
        let relay = outbox.start(|relay| relay).await;
        let is_up = || relay.signals()[0].is_up();
        sleep(SECOND).await;
        outbox.0.lock().unwrap().is_read_only = true;
        outbox.add(0);
        sleep(SECOND).await;
        for _ in 0..2000 {
            assert!(!is_up());
            sleep(10 * MILLI).await;
        }
        outbox.0.lock().unwrap().is_read_only = false;
        outbox.latency().await;
        assert!(is_up());
    });
}
