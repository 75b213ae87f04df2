//! The source: polls a queue and leases its messages.

mod backoff;
mod fetch;
mod health;
mod renewer;

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use aftercommit_core::driver::budget::Budget;
use aftercommit_core::{
    Backlog, Batch, Capabilities, Delay, Delivery, Hint, Order, Redelivered, Settled, Signal, Source,
    SourceError, Subscription,
};
use async_trait::async_trait;
use tokio::task::JoinHandle;

use crate::acker::{LONGEST_DELAY, QueueAcker};
use crate::leases::{Held, Leases};
use crate::settings::Settings;
use crate::storage::{Claimed, QueueStorage};
use backoff::PollBackoff;
pub use fetch::Mode;
use fetch::{Fetch, Fetched};
use health::SourceHealth;
use renewer::LeaseRenewer;

/// The default limit on unsettled deliveries.
pub const PREFETCH: u16 = 200;

/// The maximum poll interval while the storage or queue is unavailable.
const MAX_ERROR_BACKOFF: Duration = Duration::from_secs(1);

/// The deliveries of one queue.
pub struct QueueSource {
    storage: Arc<dyn QueueStorage>,
    leases: Arc<Leases>,
    health: Arc<SourceHealth>,
    fetch: Arc<Fetch>,
    prefetch: u16,
    /// Nothing is read ahead, so only its half for deliveries is used.
    budget: Budget,
    backoff: PollBackoff,
    /// An in-flight fetch outlives a cancelled `recv`. The next `recv` delivers what it claimed.
    fetching: Option<JoinHandle<Fetched>>,
    ready: VecDeque<(Held, Claimed)>,
    renewer: JoinHandle<()>,
    /// It ends with the source, while deliveries can keep the storage.
    _reader_lock: Box<dyn Send + Sync>,
}

impl QueueSource {
    /// Opens a source on a queue that exists. Only the subscription's limits are used.
    ///
    /// `reader_lock` shows other processes that the queue is being read, and is dropped with the source.
    #[must_use]
    pub fn open(
        storage: Arc<dyn QueueStorage>,
        settings: &Settings,
        queue: &str,
        subscription: &Subscription,
        mode: Mode,
        reader_lock: Box<dyn Send + Sync>,
    ) -> Self {
        let prefetch = subscription.prefetch.unwrap_or(PREFETCH);
        let health = Arc::new(SourceHealth::new(queue));
        let leases = Arc::new(Leases::new(prefetch.into(), settings.visibility, mode == Mode::DeadLetters));
        let fetch = Arc::new(Fetch::new(Arc::clone(&storage), settings.visibility, mode));
        let renewer = LeaseRenewer {
            fetch: Arc::clone(&fetch),
            leases: Arc::clone(&leases),
            health: Arc::clone(&health),
        };
        let on_room = Arc::clone(&leases);
        Self {
            budget: Budget::new(subscription.memory_budget, move || on_room.wake()),
            backoff: PollBackoff::new(storage.changes()),
            storage,
            leases,
            health,
            fetch,
            prefetch,
            fetching: None,
            ready: VecDeque::new(),
            renewer: tokio::spawn(renewer.run()),
            _reader_lock: reader_lock,
        }
    }

    fn take_batch(&mut self, max: usize) -> Option<Batch> {
        let count = self.ready.len().min(max);
        let deliveries = self.ready.drain(..count).map(|(held, claimed)| {
            let redelivered = if claimed.is_redelivery { Redelivered::Yes } else { Redelivered::No };
            let message = claimed.message;
            let charge = self.budget.charge(message.size());
            let acker = QueueAcker::new(held, Arc::clone(&self.leases), Arc::clone(&self.storage), charge);
            Delivery::new(Arc::new(message), redelivered, Box::new(acker))
        });
        Batch::new(deliveries.collect())
    }

    /// Starts or resumes a fetch and buffers what it claimed. If that is nothing, returns the maximum backoff.
    async fn fetch_more(&mut self, max: usize) -> Option<Duration> {
        if self.fetching.is_none() {
            self.leases.gather_slots().await;
            self.backoff.begin_poll();
            let limit = self.leases.free_slots().min(max);
            let bytes = self.budget.bytes().map(|_| self.budget.room());
            self.fetching =
                Some(tokio::spawn(Arc::clone(&self.fetch).run(Arc::clone(&self.leases), limit, bytes)));
        }
        let fetched = match &mut self.fetching {
            Some(fetching) => fetching.await,
            None => return None,
        };
        self.fetching = None;
        // The task fails only when the runtime shuts down.
        let fetched = fetched.unwrap_or(Fetched::Claimed(Vec::new()));
        self.health.observe(&fetched);
        self.ready.extend(match fetched {
            Fetched::Claimed(held) if held.is_empty() => return Some(self.storage.poll_interval()),
            Fetched::Claimed(held) => held,
            Fetched::Lost => {
                self.ready.clear();
                return None;
            }
            Fetched::Missing | Fetched::NotRead(_) | Fetched::NotClaimed(_) => {
                return Some(MAX_ERROR_BACKOFF);
            }
        });
        self.backoff.found();
        None
    }
}

#[async_trait]
impl Source for QueueSource {
    fn capabilities(&self) -> Capabilities {
        let mut capabilities = Capabilities::new(self.storage.product(), self.prefetch.into());
        capabilities.settled = Settled::Confirmed;
        capabilities.order = Order::PerSource;
        capabilities.hint = Hint::Always;
        capabilities.delay = Delay::Native { longest: LONGEST_DELAY };
        capabilities.memory_budget = self.budget.bytes();
        capabilities
    }

    fn health(&self) -> Signal {
        self.health.signal()
    }

    async fn recv(&mut self, max: usize) -> Result<Batch, SourceError> {
        let max = max.max(1);
        loop {
            if let Some(batch) = self.take_batch(max) {
                return Ok(batch);
            }
            if self.fetching.is_none() && (self.leases.free_slots() == 0 || self.budget.room() == 0) {
                self.leases.wait_for_slot().await;
                continue;
            }
            if let Some(longest) = self.fetch_more(max).await {
                self.backoff.wait(longest).await;
            }
        }
    }

    async fn backlog(&mut self) -> Result<Backlog, SourceError> {
        if self.fetch.mode != Mode::DeadLetters {
            return Ok(Backlog::Unknown);
        }
        let stored = self.storage.count().await.map_err(|error| SourceError::Backend {
            what: "failed to count the dead letters".to_owned(),
            source: Some(error),
        })?;
        let returned = self.leases.all().len().saturating_sub(self.ready.len());
        Ok(if stored > returned as u64 { Backlog::Remaining } else { Backlog::Drained })
    }

    async fn close(mut self: Box<Self>) -> Result<(), SourceError> {
        self.renewer.abort();
        self.leases.close();
        self.health.end();
        if let Some(fetching) = self.fetching.take() {
            // It adds what it claims to the leases.
            drop(fetching.await);
        }
        // A lost lease needs no release: its message is ready or claimed by another source.
        self.storage.close(self.leases.all()).await.map_err(|error| SourceError::Backend {
            what: "failed to release unsettled messages; they are redelivered when their leases expire"
                .to_owned(),
            source: Some(error),
        })
    }
}

impl std::fmt::Debug for QueueSource {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("QueueSource").field("mode", &self.fetch.mode).finish_non_exhaustive()
    }
}

/// Behaves like a crash: the leases are left to expire.
impl Drop for QueueSource {
    fn drop(&mut self) {
        self.renewer.abort();
        self.leases.close();
        self.health.end();
    }
}
