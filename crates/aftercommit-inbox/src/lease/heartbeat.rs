//! Renews a lease while a lane holds it.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use aftercommit_core::driver::{chain, inert};
use aftercommit_core::{ConsumerName, Message, MessageId, StoreError};
use foldhash::HashMap;
use tokio::sync::{Mutex, watch};
use tokio::time::{Instant, sleep_until};
use tokio_util::sync::{CancellationToken, DropGuard};

use super::stalled::Stalled;
use super::{Attempt, Lease, LeaseKey};
use crate::environment;
use crate::handler::Handled;

/// A lease that a lane holds. Dropping it stops the heartbeat.
pub(crate) struct Held {
    pub(crate) lease: Lease,
    /// How long the next attempt must wait after this one is released.
    pub(crate) cooldown: Duration,
    pub(crate) stalled: Option<Stalled>,
    /// The result of a completion without writes, until that has tried to share a commit.
    pub(crate) shareable: Option<Handled>,
    pub(crate) renewal: Arc<Renewal>,
    _heartbeat: DropGuard,
    _registration: Option<Registration>,
}

/// The leases that a consumer's lanes hold. A lane can outlast a pause, and its lease can expire in a database outage meanwhile. A lane
/// of the next run must not take that over, because it would repeat the call.
#[derive(Clone, Default)]
pub(crate) struct HeldIds(Arc<parking_lot::Mutex<HashMap<(ConsumerName, MessageId), usize>>>);

struct Registration {
    ids: HeldIds,
    id: (ConsumerName, MessageId),
}

impl HeldIds {
    pub(crate) fn contains(&self, key: &LeaseKey) -> bool {
        self.0.lock().contains_key(&(key.consumer.clone(), key.id.clone()))
    }

    /// Lists a lease until it is dropped.
    pub(crate) fn register(&self, held: Held) -> Held {
        let id = (held.lease.key.consumer.clone(), held.lease.key.id.clone());
        // A renewed lease replaces the expired one, so there are briefly two.
        *self.0.lock().entry(id.clone()).or_default() += 1;
        Held { _registration: Some(Registration { ids: self.clone(), id }), ..held }
    }
}

impl Drop for Registration {
    fn drop(&mut self) {
        let mut ids = self.ids.0.lock();
        match ids.get_mut(&self.id) {
            Some(count @ 2..) => *count -= 1,
            _ => drop(ids.remove(&self.id)),
        }
    }
}

#[derive(Default)]
pub(crate) struct Renewal {
    /// Held while a completion has locked the lease's row. A renewal would wait for it, on a connection that other leases need.
    pub(crate) row_lock: Mutex<()>,
    is_outstanding: AtomicBool,
}

/// A granted lease.
pub(crate) struct Grant {
    pub(crate) key: Arc<LeaseKey>,
    pub(crate) attempt: Attempt,
    pub(crate) idempotency_key: MessageId,
    pub(crate) duration: Duration,
    /// Taken before the request, so that the lease ends here no later than in the database.
    pub(crate) requested_at: Instant,
}

impl Held {
    /// Whether the lease was lost although its renewal was requested in time, so that the process did not cause it.
    pub(crate) fn is_lost_to_outage(&self) -> bool {
        self.lease.is_lost() && self.renewal.is_outstanding.load(Ordering::Acquire)
    }

    /// Starts the heartbeat in a task of its own, so that no renewal is dropped half-way.
    pub(crate) fn start<Fut>(
        grant: Grant,
        message: Arc<Message>,
        renew: impl Fn() -> Fut + Send + 'static,
    ) -> Self
    where
        Fut: Future<Output = Result<bool, StoreError>> + Send,
    {
        let Grant { key, attempt, idempotency_key, duration, requested_at } = grant;
        let (valid_until, receiver) = watch::channel(requested_at + duration);
        let lease = Lease {
            key: Arc::clone(&key),
            attempt,
            idempotency_key,
            is_prepared: false,
            message,
            valid_until: Some(receiver),
        };
        let ended = CancellationToken::new();
        let renewal = Arc::<Renewal>::default();
        let held = Self {
            lease,
            cooldown: Duration::ZERO,
            stalled: None,
            shareable: None,
            renewal: Arc::clone(&renewal),
            _heartbeat: ended.clone().drop_guard(),
            _registration: None,
        };
        environment::spawn(async move {
            let mut next = requested_at + duration / 3;
            while ended.run_until_cancelled(sleep_until(next)).await.is_some() {
                drop(renewal.row_lock.lock().await);
                let requested_at = Instant::now();
                renewal.is_outstanding.fetch_or(requested_at < *valid_until.borrow(), Ordering::AcqRel);
                match renew().await {
                    Ok(true) => {
                        valid_until.send_modify(|until| {
                            // A handler that has seen the loss must keep seeing it.
                            if Instant::now() < *until {
                                *until = requested_at + duration;
                                renewal.is_outstanding.store(false, Ordering::Release);
                            }
                        });
                        next = requested_at + duration / 3;
                    }
                    Ok(false) => return valid_until.send_modify(|until| *until = requested_at),
                    Err(error) => {
                        tracing::warn!(
                            consumer = %key.consumer, message_id = %inert(&key.id), error = %inert(chain(&error)),
                            "failed to renew a lease; retrying"
                        );
                        next = Instant::now() + duration / 10;
                    }
                }
            }
        });
        held
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::AtomicU32;

    use aftercommit_core::Fault;
    use tokio::time::sleep;

    use super::*;

    const LEASE: Duration = Duration::from_secs(30);

    /// `result` takes the number of the renewal, from 1; `None` is a database error.
    fn hold(result: fn(u32) -> Option<bool>) -> (Held, Arc<AtomicU32>) {
        let key = LeaseKey::new(ConsumerName::new("sms").unwrap(), MessageId::new("1").unwrap());
        let idempotency_key = key.id.clone();
        let grant = Grant {
            key: Arc::new(key),
            attempt: Attempt { number: 1, is_last: false },
            idempotency_key,
            duration: LEASE,
            requested_at: Instant::now(),
        };
        let renewals = Arc::new(AtomicU32::new(0));
        let counter = Arc::clone(&renewals);
        let renew = move || {
            let result = result(counter.fetch_add(1, Ordering::SeqCst) + 1);
            std::future::ready(result.ok_or_else(|| StoreError::new(Fault::Unavailable, "unavailable")))
        };
        (Held::start(grant, Arc::default(), renew), renewals)
    }

    #[tokio::test(start_paused = true)]
    async fn renewals_keep_the_lease_until_it_is_dropped() {
        let (held, renewals) = hold(|_| Some(true));
        assert!(tokio::time::timeout(LEASE * 10 + LEASE / 6, held.lease.lost()).await.is_err());
        assert_eq!(renewals.load(Ordering::SeqCst), 30);
        let lease = held.lease.clone();
        drop(held);
        lease.lost().await;
        assert_eq!(renewals.load(Ordering::SeqCst), 30);
    }

    #[tokio::test(start_paused = true)]
    async fn takeover_is_reported_at_the_next_renewal() {
        let ((held, _), start) = (hold(|nth| Some(nth < 2)), Instant::now());
        held.lease.lost().await;
        assert_eq!(start.elapsed(), LEASE / 3 * 2);
    }

    #[tokio::test(start_paused = true)]
    async fn short_outage_does_not_lose_the_lease() {
        let (held, _) = hold(|nth| (nth > 5).then_some(true));
        assert!(tokio::time::timeout(LEASE * 3, held.lease.lost()).await.is_err());
    }

    #[tokio::test(start_paused = true)]
    async fn long_outage_loses_the_lease_permanently_at_its_expiry() {
        let ((held, renewals), start) = (hold(|nth| (nth > 10).then_some(true)), Instant::now());
        held.lease.lost().await;
        assert_eq!(start.elapsed(), LEASE);
        sleep(LEASE).await;
        assert!(renewals.load(Ordering::SeqCst) > 10 && held.is_lost_to_outage());
    }

    #[tokio::test(start_paused = true)]
    async fn starved_heartbeat_is_not_an_outage() {
        let (held, _) = hold(|_| Some(true));
        tokio::time::advance(LEASE * 2).await;
        sleep(LEASE).await;
        assert!(held.lease.is_lost() && !held.is_lost_to_outage());
    }

    #[tokio::test(start_paused = true)]
    async fn renewal_waits_for_a_completion_without_a_connection() {
        let (held, renewals) = hold(|_| Some(true));
        let completing = held.renewal.row_lock.lock().await;
        sleep(LEASE * 2).await;
        assert_eq!(renewals.load(Ordering::SeqCst), 0);
        drop(completing);
        sleep(Duration::from_millis(1)).await;
        assert_eq!(renewals.load(Ordering::SeqCst), 1);
    }
}
