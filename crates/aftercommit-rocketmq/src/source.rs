//! The source: receives from every broker of its topics, and keeps the messages invisible until they are settled.
//!
//! Closing ends the polls, releases the leases and unregisters, in that order, because changing an invisible time needs a
//! registered member. Dropping the source stops every task and releases nothing.

mod acker;
mod acks;
mod buffer;
mod feed;
mod health;
mod lease;
mod lease_handle;
mod monitor;
mod orderly;
mod polling;
mod reader_lock;
mod shared;
mod supervisor;

use std::sync::Arc;

use aftercommit_core::driver::source::LossRecorder;
use aftercommit_core::{
    Backlog, Batch, BrokerError, Capabilities, Delay, Hint, Order, Settled, Settlement, Signal, Source,
    SourceError, Subscription,
};
use async_trait::async_trait;
use futures_util::{StreamExt as _, TryStreamExt as _, stream};
use tokio_util::sync::{CancellationToken, DropGuard};
use tokio_util::task::TaskTracker;

pub(crate) use reader_lock::MAX_INVISIBLE_TIME;

use crate::client::Client;
use crate::error::PRODUCT;
use crate::publisher::RocketMqPublisher;
use crate::topology::{Admin, Names, require_start_position, set_positions};
use acker::{LONGEST_HOLD, into_delivery};
use buffer::Buffer;
use health::Health;
use monitor::Monitor;
use reader_lock::ReaderLock;
use shared::Shared;
use supervisor::Supervisor;

/// The default limit on unsettled deliveries.
const PREFETCH: u16 = 200;
/// The number of concurrent releases during a close.
const RELEASES: usize = 32;

pub(crate) struct RocketMqSource {
    shared: Arc<Shared>,
    order: Order,
    /// Whether the group is orderly, and the prefetch allows several messages of one queue.
    has_orderly_batches: bool,
    /// Only for dead letters, and with access to the brokers.
    lock: Option<ReaderLock>,
    _dropped: DropGuard,
}

impl RocketMqSource {
    /// Opens the source topic and the retry topic.
    pub(crate) async fn messages(
        client: Arc<Client>,
        subscription: &Subscription,
        recorder: Option<Arc<dyn LossRecorder>>,
    ) -> Result<Self, BrokerError> {
        let names = Names::find(&client, subscription).await?;
        let mut source = Self::new(Arc::clone(&client), subscription, names, false, recorder);
        let (shared, names) = (&source.shared, &source.shared.names);
        if subscription.is_new_consumer {
            require_start_position(&client.config, &names.source)?;
        }
        let monitor = Monitor::open(Arc::clone(shared)).await?;
        let main = Supervisor::open(Arc::clone(shared), names.source.clone(), &client.config.tags).await?;
        let retry = match names.reads_retries {
            true => Some(Supervisor::open(Arc::clone(shared), names.retry.clone(), "*").await?),
            false => None,
        };
        monitor.start(main.is_orderly).await?;
        if client.config.name_servers.is_empty() && subscription.has_failures_at_broker() {
            shared.spawn(&shared.receiving, start_dead_letter_group(client, subscription.clone()));
        }
        source.order = if main.is_ordered { Order::PerKey } else { Order::None };
        source.has_orderly_batches = main.is_orderly && source.shared.buffer.prefetch > 1;
        main.start();
        retry.into_iter().for_each(Supervisor::start);
        Ok(source)
    }

    pub(crate) async fn dead_letters(
        client: Arc<Client>,
        subscription: &Subscription,
    ) -> Result<Self, BrokerError> {
        let names = Names::new(&client.config, subscription)?;
        let mut source = Self::new(client, subscription, names, true, None);
        Supervisor::open(Arc::clone(&source.shared), source.shared.names.dead.clone(), "*").await?.start();
        if let Some(admin) = Admin::new(&source.shared.client.config) {
            // The first poll moves the group past expired dead letters, after which nothing shows their loss.
            if let Err(error) = set_positions(&admin, &source.shared.names.dead, None).await {
                tracing::warn!(%error, "failed to check whether dead letters have expired");
            }
            source.lock = ReaderLock::request(Arc::clone(&source.shared), admin).await;
        }
        Ok(source)
    }

    fn new(
        client: Arc<Client>,
        subscription: &Subscription,
        names: Names,
        reads_dead_letters: bool,
        recorder: Option<Arc<dyn LossRecorder>>,
    ) -> Self {
        let dropped = CancellationToken::new();
        let shared = Shared {
            names,
            publisher: RocketMqPublisher::new(Arc::clone(&client)),
            client,
            subscription: subscription.clone(),
            reads_dead_letters,
            recorder,
            buffer: Arc::new(Buffer::new(
                subscription.prefetch.unwrap_or(PREFETCH).into(),
                subscription.memory_budget,
            )),
            health: Health::new(),
            closing: CancellationToken::new(),
            dropped: dropped.clone(),
            receiving: TaskTracker::new(),
            leases: TaskTracker::new(),
            released: CancellationToken::new(),
            supervisors: TaskTracker::new(),
        };
        Self {
            shared: Arc::new(shared),
            order: Order::None,
            has_orderly_batches: false,
            lock: None,
            _dropped: dropped.drop_guard(),
        }
    }
}

/// Polls the dead letters once, which stores their group's position.
///
/// A group that first reads days later could start at the newest dead letter, and never see the older ones.
async fn start_dead_letter_group(client: Arc<Client>, mut subscription: Subscription) {
    subscription.prefetch = Some(1);
    let polling = async {
        let mut source = Box::new(RocketMqSource::dead_letters(client, &subscription).await?);
        source.backlog().await?;
        Ok::<_, aftercommit_core::BoxError>(source.close().await?)
    };
    if let Err(error) = polling.await {
        tracing::warn!(%error, "failed to store the position of the dead-letter group; a later reader may skip old dead letters");
    }
}

#[async_trait]
impl Source for RocketMqSource {
    fn capabilities(&self) -> Capabilities {
        let mut capabilities = Capabilities::new(PRODUCT, self.shared.buffer.prefetch);
        capabilities.settled = Settled::Confirmed;
        capabilities.order = self.order;
        (capabilities.hint, capabilities.settlement) = if self.has_orderly_batches {
            (Hint::FirstTime, Settlement::UpTo)
        } else {
            (Hint::Always, Settlement::Each)
        };
        capabilities.delay = Delay::Held { longest: LONGEST_HOLD };
        capabilities.memory_budget = self.shared.buffer.budget.bytes();
        capabilities.has_positions = true;
        capabilities
    }

    fn health(&self) -> Signal {
        self.shared.health.signal()
    }

    async fn recv(&mut self, max: usize) -> Result<Batch, SourceError> {
        if let Some(lock) = &mut self.lock {
            lock.until_held().await;
        }
        let buffer = &self.shared.buffer;
        let deliveries =
            buffer.take(max.max(1)).await.into_iter().map(|leased| into_delivery(leased, Arc::clone(buffer)));
        Batch::new(deliveries.collect::<Result<_, _>>()?).ok_or(SourceError::Closed)
    }

    async fn backlog(&mut self) -> Result<Backlog, SourceError> {
        // The retry topic hides delayed messages, so only the answer for dead letters is exact.
        if !self.shared.reads_dead_letters {
            return Ok(Backlog::Unknown);
        }
        if self.lock.as_ref().is_some_and(|lock| !lock.is_held()) {
            return Ok(Backlog::Remaining);
        }
        tokio::select! {
            backlog = self.shared.buffer.backlog() => Ok(match backlog {
                // Another reader may hold some.
                Backlog::Drained if self.lock.is_none() => Backlog::Unknown,
                backlog => backlog,
            }),
            what = self.shared.health.until_down() => Err(SourceError::Backend { what, source: None }),
        }
    }

    async fn close(mut self: Box<Self>) -> Result<(), SourceError> {
        let shared = &self.shared;
        shared.health.close();
        // A poll cannot be cancelled at the broker. It would take the next message and hide it for the invisible time.
        shared.closing.cancel();
        finish(&shared.receiving).await;
        let releases =
            stream::iter(shared.buffer.leases()).map(lease_handle::release).buffer_unordered(RELEASES);
        releases.try_collect::<()>().await.map_err(|error| SourceError::Backend {
            what: "failed to release unsettled messages; they are redelivered when their invisible time ends"
                .to_owned(),
            source: Some(Box::new(error)),
        })?;
        finish(&shared.leases).await;
        shared.released.cancel();
        finish(&shared.supervisors).await;
        if let Some(lock) = self.lock.take() {
            lock.release().await;
        }
        Ok(())
    }
}

async fn finish(tasks: &TaskTracker) {
    tasks.close();
    tasks.wait().await;
}

impl Drop for RocketMqSource {
    fn drop(&mut self) {
        self.shared.health.close();
    }
}
