//! An unordered source: it competes with others for the messages, and has a lease on each.

use std::collections::HashSet;
use std::sync::Arc;
use std::time::Duration;

use aftercommit_core::{BoxError, StoreError};
use aftercommit_queue::{Claim, Claimed, Lease, Poll, QueueStorage, millis};
use async_trait::async_trait;
use parking_lot::Mutex;
use sqlx::postgres::{PgArguments, Postgres};
use sqlx::query::Query;
use tokio::sync::watch;
use tokio::time::Instant;

use super::PRODUCT;
use super::acks::Acks;
use super::error::unless_unmigrated;
use super::queue::{Queue, limits};
use super::statements::Statement;
use super::statements::leased::{CLAIM, DELETE, RELEASE, RENEW};

/// How often a claim tests the lock of every lease that it passes.
const TAKEOVER_INTERVAL: Duration = Duration::from_millis(500);

pub(super) struct LeasedQueue {
    queue: Arc<Queue>,
    acks: Acks,
    next_takeover: Mutex<Instant>,
}

impl LeasedQueue {
    pub(super) fn new(queue: Queue) -> Self {
        let queue = Arc::new(queue);
        let for_acks = Arc::clone(&queue);
        let acks = Acks::spawn(move |leases| {
            let queue = Arc::clone(&for_acks);
            async move { held(&queue, "acknowledging messages", if_held(&DELETE, &queue, &leases)).await }
        });
        Self { queue, acks, next_takeover: Mutex::new(Instant::now()) }
    }

    /// Returns `None` if the queue does not exist.
    async fn claim(&self, claim: &Claim) -> Result<Option<Vec<Claimed>>, StoreError> {
        let queue = &*self.queue;
        if !queue.needs_claim().await? {
            return Ok(Some(Vec::new()));
        }
        queue.advance_head().await?;
        let takes_over = queue.may_take_over() && Instant::now() >= *self.next_takeover.lock();
        let [limit, bytes] = limits(claim);
        let query = CLAIM.on(&queue.name).bind(hex::encode(claim.token)).bind(limit).bind(bytes);
        let query = query.bind(millis(claim.visibility)).bind(takes_over);
        let claimed = queue.record_claim(claim, queue.client.fetch("claiming messages", query).await?);
        // An ended source may have had more messages than this claim could take.
        let may_have_left_some = claimed.iter().flatten().any(|message| message.is_redelivery);
        if takes_over && !may_have_left_some {
            *self.next_takeover.lock() = Instant::now() + TAKEOVER_INTERVAL;
        }
        Ok(claimed)
    }
}

fn if_held<'q>(
    statement: &'static Statement,
    queue: &'q Queue,
    leases: &'q [Lease],
) -> Query<'q, Postgres, PgArguments> {
    let positions: Vec<i64> = leases.iter().map(|lease| lease.position).collect();
    let tokens: Vec<&[u8]> = leases.iter().map(|lease| &lease.token[..]).collect();
    statement.on(&queue.name).bind(positions).bind(tokens)
}

/// Returns the positions whose lease was still held.
async fn held(
    queue: &Queue,
    call: &str,
    query: Query<'_, Postgres, PgArguments>,
) -> Result<HashSet<i64>, StoreError> {
    let rows: Vec<(i64,)> = queue.client.fetch(call, query).await?;
    Ok(rows.into_iter().map(|(position,)| position).collect())
}

#[async_trait]
impl QueueStorage for LeasedQueue {
    fn product(&self) -> &'static str {
        PRODUCT
    }

    fn changes(&self) -> watch::Receiver<u64> {
        self.queue.changes()
    }

    fn poll_interval(&self) -> Duration {
        self.queue.poll_interval()
    }

    fn holder(&self) -> Option<[u8; 8]> {
        self.queue.holder()
    }

    async fn poll(&self, claim: Claim) -> Poll {
        let queue = &*self.queue;
        let failure = match unless_unmigrated(self.claim(&claim).await) {
            Ok(Some(claimed)) => return Poll::Claimed(claimed),
            Ok(None) => Poll::Missing,
            Err(error) => Poll::NotClaimed(error.into()),
        };
        queue.record_seen(false);
        queue.poll_again();
        failure
    }

    async fn renew(&self, mut leases: Vec<Lease>, visibility: Duration) -> Result<Vec<Lease>, BoxError> {
        let query = if_held(&RENEW, &self.queue, &leases).bind(millis(visibility));
        let held = held(&self.queue, "renewing leases", query).await?;
        leases.retain(|lease| !held.contains(&lease.position));
        Ok(leases)
    }

    async fn ack(&self, lease: Lease) -> Result<bool, BoxError> {
        self.acks.ack(lease).await
    }

    async fn release(&self, leases: Vec<Lease>, after: Option<Duration>) -> Result<bool, BoxError> {
        let query = if_held(&RELEASE, &self.queue, &leases).bind(after.map(millis));
        let released = held(&self.queue, "releasing messages", query).await?;
        self.queue.record_release(after);
        Ok(released.len() == leases.len())
    }

    async fn close(&self, unsettled: Vec<Lease>) -> Result<(), BoxError> {
        if unsettled.is_empty() { Ok(()) } else { self.release(unsettled, None).await.map(drop) }
    }

    async fn probe_write(&self) -> Result<(), BoxError> {
        Ok(self.queue.client.probe_write().await?)
    }

    async fn check(&self) -> Result<bool, BoxError> {
        Ok(self.queue.check().await?)
    }

    async fn count(&self) -> Result<u64, BoxError> {
        Ok(self.queue.count().await?)
    }
}
