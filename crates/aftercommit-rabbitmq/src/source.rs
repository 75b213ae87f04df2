//! A queue subscription that reconnects automatically.

mod acked;
mod acker;
mod buffer;
mod delivery_limit;
mod depth;
mod flush;
mod generation;
mod health;
mod in_flight;
mod kept;
mod reader_lock;
mod session;
mod shutdown;
mod spec;
mod standby;
mod supervisor;

use std::sync::Arc;

use aftercommit_core::{
    Backlog, Batch, BrokerError, Capabilities, Delay, Hint, Order, Settled, Signal, Source, SourceError,
    Subscription,
};
use async_trait::async_trait;
use tokio::sync::{mpsc, oneshot};
use tokio::task::JoinHandle;
use tokio_util::sync::{CancellationToken, DropGuard};

use crate::error::PRODUCT;
use crate::topology::QueueSettings;
use acker::into_delivery;
use buffer::DeliveryBuffer;
use session::Session;
use spec::SubscriptionSpec;
use supervisor::Supervisor;

/// The deliveries of one queue.
pub(crate) struct RabbitSource {
    buffer: Arc<DeliveryBuffer>,
    signal: Signal,
    prefetch: u16,
    order: Order,
    stop: DropGuard,
    backlog_queries: mpsc::Sender<oneshot::Sender<Backlog>>,
    supervisor: JoinHandle<()>,
}

impl RabbitSource {
    /// Subscribes to the source queue, or waits in the background while it is in exclusive use. The first attempt is not retried.
    pub(crate) async fn open(
        settings: QueueSettings,
        subscription: &Subscription,
    ) -> Result<Self, BrokerError> {
        Self::start(SubscriptionSpec::source(settings, subscription)?, subscription.memory_budget).await
    }

    /// Subscribes to the dead-letter queue. Also fails if reading could destroy dead letters.
    pub(crate) async fn open_dead_letters(
        settings: QueueSettings,
        subscription: &Subscription,
    ) -> Result<Self, BrokerError> {
        Self::start(SubscriptionSpec::dead_letters(settings, subscription)?, subscription.memory_budget).await
    }

    async fn start(spec: SubscriptionSpec, memory_budget: Option<usize>) -> Result<Self, BrokerError> {
        let prefetch = spec.prefetch;
        // A reader that was killed, or had another prefetch, may have moved dead letters.
        let order = if spec.is_dead_letters { Order::None } else { Order::PerSource };
        let buffer = Arc::new(DeliveryBuffer::new(spec.config.longest_hold, memory_budget));
        let signal = Signal::new("source", "subscribing");
        let stop = CancellationToken::new();
        let first = Session::open(&spec, buffer.budget()).await?;
        signal.set_up();
        let (backlog_queries, queries) = mpsc::channel(1);
        let supervisor =
            Supervisor { spec, buffer: Arc::clone(&buffer), signal: signal.clone(), stop: stop.clone() };
        let supervisor = tokio::spawn(supervisor.run(first, queries));
        Ok(Self { buffer, signal, prefetch, order, stop: stop.drop_guard(), backlog_queries, supervisor })
    }
}

#[async_trait]
impl Source for RabbitSource {
    fn capabilities(&self) -> Capabilities {
        let mut capabilities = Capabilities::new(PRODUCT, self.prefetch.into());
        capabilities.settled = Settled::Sent;
        capabilities.order = self.order;
        capabilities.hint = Hint::Always;
        capabilities.delay = Delay::Held { longest: self.buffer.longest() };
        capabilities.memory_budget = self.buffer.budget().bytes();
        capabilities
    }

    fn health(&self) -> Signal {
        self.signal.clone()
    }

    async fn recv(&mut self, max: usize) -> Result<Batch, SourceError> {
        let items = self.buffer.take(max.max(1)).await;
        let deliveries =
            items.into_iter().map(|item| into_delivery(item, &self.buffer)).collect::<Result<_, _>>()?;
        // `take` returns at least one item.
        Batch::new(deliveries).ok_or(SourceError::Closed)
    }

    async fn backlog(&mut self) -> Result<Backlog, SourceError> {
        let (query, response) = oneshot::channel();
        self.backlog_queries.send(query).await.map_err(|_| SourceError::Closed)?;
        // No reply means that the subscription was lost, and the next one redelivers.
        Ok(response.await.unwrap_or(Backlog::Remaining))
    }

    async fn close(self: Box<Self>) -> Result<(), SourceError> {
        drop(self.stop);
        self.supervisor.await.map_err(|error| SourceError::Backend {
            what: "its supervisor task panicked or was cancelled".to_owned(),
            source: Some(Box::new(error)),
        })
    }
}
