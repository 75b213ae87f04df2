//! An ordered source: it leases the whole queue while it has messages, and so reads them without writing.
//!
//! It keeps or loses all of its deliveries together, as a broker's channel does, and the next owner starts with the oldest message.
//! After a failed settlement it gives them all up too, because it no longer knows which rows exist.

mod ownership;

use std::collections::HashSet;
use std::sync::Arc;
use std::time::Duration;

use aftercommit_core::{BoxError, StoreError};
use aftercommit_queue::{Claim, Lease, Poll, QueueStorage, millis};
use async_trait::async_trait;
use parking_lot::Mutex;
use tokio::sync::watch;
use tokio::time::Instant;

use self::ownership::{Duty, Ownership};
use super::PRODUCT;
use super::acks::Acks;
use super::error::unless_unmigrated;
use super::queue::{Queue, limits};
use super::statements::owned::{ACQUIRE, DELETE, LEAVE, READ, RELEASE, RENEW};

/// How often a source tries again while another owns the queue. It ignores wake-ups meanwhile, which are for the owner.
const STANDBY_INTERVAL: Duration = Duration::from_millis(500);

pub(super) struct OwnedQueue {
    shared: Arc<Shared>,
    acks: Acks,
}

struct Shared {
    queue: Queue,
    prefetch: u16,
    ownership: Mutex<Ownership>,
    /// Set while the source waits for another owner, or for a delivery that was dropped.
    standby_until: Mutex<Option<Instant>>,
    /// Held during a read or a settlement. A position that was just deleted can be reused, so a read must know exactly which are in flight.
    turn: tokio::sync::Mutex<()>,
}

impl OwnedQueue {
    pub(super) fn new(queue: Queue, prefetch: u16) -> Self {
        let ownership = Mutex::new(Ownership::new(queue.settings.visibility));
        let shared = Arc::new(Shared {
            queue,
            prefetch,
            ownership,
            standby_until: Mutex::default(),
            turn: Default::default(),
        });
        let for_acks = Arc::clone(&shared);
        let acks = Acks::spawn(move |leases| {
            let shared = Arc::clone(&for_acks);
            async move { shared.settle(&leases, Settlement::Delete).await }
        });
        Self { shared, acks }
    }
}

#[derive(Clone, Copy)]
enum Settlement {
    Delete,
    Release(Option<Duration>),
}

impl Shared {
    async fn poll(&self, claim: &Claim) -> Result<Poll, StoreError> {
        let _turn = self.turn.lock().await;
        let now = Instant::now();
        let has_dropped = self.ownership.lock().has_dropped(claim.held.as_deref().unwrap_or_default(), now);
        if self.ownership.lock().take_loss() {
            return Ok(Poll::Lost);
        }
        self.standby_until.lock().take_if(|until| *until <= now);
        if has_dropped {
            self.stand_by();
        }
        if self.standby_until.lock().is_some() {
            return Ok(Poll::Claimed(Vec::new()));
        }
        if !self.queue.needs_claim().await? {
            return Ok(Poll::Claimed(Vec::new()));
        }
        if self.ownership.lock().id().is_none() && !self.acquire().await? {
            self.queue.poll_again();
            return Ok(Poll::Missing);
        }
        self.read(claim).await
    }

    fn stand_by(&self) {
        *self.standby_until.lock() = Some(Instant::now() + STANDBY_INTERVAL);
        self.queue.poll_again();
    }

    /// Returns whether the queue exists.
    async fn acquire(&self) -> Result<bool, StoreError> {
        let queue = &self.queue;
        let id = self.ownership.lock().next_id(queue.holder());
        let began = Instant::now();
        let query = ACQUIRE.on(&queue.name).bind(&id).bind(millis(queue.settings.visibility));
        let query = query.bind(i32::from(self.prefetch)).bind(queue.may_take_over());
        let found: Option<(bool, bool)> =
            unless_unmigrated(queue.client.fetch("acquiring a queue", query).await)?.pop();
        queue.record_seen(found.is_some());
        match found {
            Some((true, _)) => self.ownership.lock().begin(id, began),
            Some((false, true)) => self.stand_by(),
            Some((false, false)) | None => {}
        }
        Ok(found.is_some())
    }

    async fn read(&self, claim: &Claim) -> Result<Poll, StoreError> {
        let queue = &self.queue;
        let Some(id) = self.ownership.lock().id() else { return Ok(Poll::Claimed(Vec::new())) };
        queue.advance_head().await?;
        let in_flight = self.ownership.lock().positions();
        let [limit, bytes] = limits(claim);
        let query = READ.on(&queue.name).bind(&id).bind(in_flight).bind(limit).bind(bytes);
        let messages = queue.record_claim(claim, queue.client.fetch("reading messages", query).await?);
        let mut ownership = self.ownership.lock();
        let Some(messages) = messages.filter(|_| ownership.is(&id)) else {
            ownership.lose(&id);
            queue.poll_again();
            return Ok(Poll::Lost);
        };
        ownership.deliver(messages.iter().map(|message| message.position), claim.token, Instant::now());
        Ok(Poll::Claimed(messages))
    }

    /// Returns the positions that were still held.
    async fn settle(&self, leases: &[Lease], settlement: Settlement) -> Result<HashSet<i64>, StoreError> {
        let queue = &self.queue;
        let _turn = self.turn.lock().await;
        let Some((id, positions)) = self.ownership.lock().held_of(leases) else { return Ok(HashSet::new()) };
        // Also if the call is cancelled, because the statement may still run.
        let unsettled = scopeguard::guard((), |()| self.lose(&id));
        let (call, query) = match settlement {
            Settlement::Delete => {
                ("acknowledging messages", DELETE.on(&queue.name).bind(&id).bind(&positions))
            }
            Settlement::Release(after) => (
                "releasing messages",
                RELEASE.on(&queue.name).bind(&id).bind(&positions).bind(after.map(millis)),
            ),
        };
        if queue.client.fetch::<()>(call, query).await?.is_empty() {
            return Ok(HashSet::new());
        }
        scopeguard::ScopeGuard::into_inner(unsettled);
        self.ownership.lock().settle(&positions, Instant::now());
        if let Settlement::Release(after) = settlement {
            queue.record_release(after);
        }
        Ok(positions.into_iter().collect())
    }

    fn lose(&self, id: &str) {
        self.ownership.lock().lose(id);
        self.queue.wake();
    }

    /// Renews the ownership, or leaves an idle queue to the other sources.
    async fn maintain(&self) -> Result<(), StoreError> {
        let queue = &self.queue;
        let began = Instant::now();
        // A read in progress must not delay a renewal, and may be about to deliver messages.
        let turn = self.turn.try_lock().ok();
        let duty = self.ownership.lock().duty(turn.is_some(), began);
        match duty {
            Some(Duty::Leave(id)) => self.leave(&id).await,
            Some(Duty::Renew(id)) => {
                drop(turn);
                let query = RENEW.on(&queue.name).bind(&id).bind(millis(queue.settings.visibility));
                if queue.client.fetch::<()>("renewing a queue's lease", query).await?.is_empty() {
                    self.lose(&id);
                } else {
                    self.ownership.lock().record_renewal(&id, began);
                }
                Ok(())
            }
            None => Ok(()),
        }
    }

    async fn leave(&self, id: &str) -> Result<(), StoreError> {
        self.ownership.lock().lose(id);
        self.queue
            .client
            .fetch::<()>("releasing a queue", LEAVE.on(&self.queue.name).bind(id))
            .await
            .map(drop)
    }
}

#[async_trait]
impl QueueStorage for OwnedQueue {
    fn product(&self) -> &'static str {
        PRODUCT
    }

    fn changes(&self) -> watch::Receiver<u64> {
        self.shared.queue.changes()
    }

    fn poll_interval(&self) -> Duration {
        let standby_until = *self.shared.standby_until.lock();
        standby_until.map_or_else(|| self.shared.queue.poll_interval(), |until| until - Instant::now())
    }

    /// Its tokens are never stored.
    fn holder(&self) -> Option<[u8; 8]> {
        None
    }

    async fn poll(&self, claim: Claim) -> Poll {
        self.shared.poll(&claim).await.unwrap_or_else(|error| {
            self.shared.queue.record_seen(false);
            self.shared.queue.poll_again();
            Poll::NotClaimed(error.into())
        })
    }

    /// Only reports a loss, because [`check`](Self::check) renews the ownership, also before the first delivery.
    async fn renew(&self, mut leases: Vec<Lease>, _: Duration) -> Result<Vec<Lease>, BoxError> {
        let ownership = self.shared.ownership.lock();
        leases.retain(|lease| !ownership.holds(lease));
        Ok(leases)
    }

    async fn ack(&self, lease: Lease) -> Result<bool, BoxError> {
        self.acks.ack(lease).await
    }

    async fn release(&self, leases: Vec<Lease>, after: Option<Duration>) -> Result<bool, BoxError> {
        Ok(self.shared.settle(&leases, Settlement::Release(after)).await?.len() == leases.len())
    }

    async fn close(&self, _: Vec<Lease>) -> Result<(), BoxError> {
        let shared = &*self.shared;
        // They include those of dropped deliveries, which the source may have forgotten.
        let unsettled = shared.ownership.lock().leases();
        shared.settle(&unsettled, Settlement::Release(None)).await?;
        let _turn = shared.turn.lock().await;
        let Some(id) = shared.ownership.lock().id() else { return Ok(()) };
        shared.leave(&id).await?;
        shared.queue.record_release(None);
        Ok(())
    }

    async fn probe_write(&self) -> Result<(), BoxError> {
        Ok(self.shared.queue.client.probe_write().await?)
    }

    async fn check(&self) -> Result<bool, BoxError> {
        self.shared.maintain().await?;
        Ok(self.shared.queue.check().await?)
    }

    async fn count(&self) -> Result<u64, BoxError> {
        Ok(self.shared.queue.count().await?)
    }
}
