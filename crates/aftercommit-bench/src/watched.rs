//! Ours with the meter around it: a decorator of the public contracts, which costs ours a box per
//! message and the baseline nothing.

mod tally;

use std::sync::Arc;
use std::time::Duration;

use aftercommit_core::{
    Acker, Batch, Broker, BrokerError, Capabilities, Destination, Finding, Message, Outgoing, PublishError,
    Publisher, Receipt, Redelivery, SettleError, Settled, Signal, Source, SourceError, Subscription,
};
use async_trait::async_trait;

use crate::meter::Meter;
use crate::payload::sent_at;
use tally::Tally;

pub(crate) struct Watched {
    pub(crate) inner: Arc<dyn Broker>,
    pub(crate) meter: Arc<Meter>,
    pub(crate) way: Way,
}

/// What is counted.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Way {
    /// Deliveries until they are confirmed.
    In,
    /// Publishes until they have a positive answer.
    Out,
    /// Publishes that are answered at once and go nowhere.
    Nowhere,
}

struct WatchedPublisher {
    inner: Box<dyn Publisher>,
    meter: Arc<Meter>,
}

struct Nowhere;

struct WatchedSource {
    inner: Box<dyn Source>,
    tally: Arc<Tally>,
}

struct WatchedAcker {
    inner: Box<dyn Acker>,
    tally: Arc<Tally>,
    number: i64,
    sent_at: u64,
}

#[async_trait]
impl Broker for Watched {
    fn product(&self) -> &'static str {
        self.inner.product()
    }

    async fn declare(&self, subscription: &Subscription) -> Result<(), BrokerError> {
        self.inner.declare(subscription).await
    }

    async fn check(&self, subscription: &Subscription) -> Result<Vec<Finding>, BrokerError> {
        self.inner.check(subscription).await
    }

    async fn source(&self, subscription: &Subscription) -> Result<Box<dyn Source>, BrokerError> {
        let inner = self.inner.source(subscription).await?;
        let tally = Tally::new(Arc::clone(&self.meter), inner.capabilities().settlement);
        Ok(Box::new(WatchedSource { inner, tally: Arc::new(tally) }))
    }

    async fn publisher(&self) -> Result<Box<dyn Publisher>, BrokerError> {
        let inner = self.inner.publisher().await?;
        Ok(match self.way {
            Way::In => inner,
            Way::Out => Box::new(WatchedPublisher { inner, meter: Arc::clone(&self.meter) }),
            Way::Nowhere => {
                Box::new(WatchedPublisher { inner: Box::new(Nowhere), meter: Arc::clone(&self.meter) })
            }
        })
    }

    fn again(&self, subscription: &Subscription, message: Message, after: Duration) -> Option<Outgoing> {
        self.inner.again(subscription, message, after)
    }

    fn dead_letter(&self, subscription: &Subscription) -> Destination {
        self.inner.dead_letter(subscription)
    }

    async fn dead_letters(&self, subscription: &Subscription) -> Result<Box<dyn Source>, BrokerError> {
        self.inner.dead_letters(subscription).await
    }
}

#[async_trait]
impl Publisher for WatchedPublisher {
    async fn publish(&self, message: Outgoing) -> Result<Receipt, PublishError> {
        self.meter.received();
        let receipt = self.inner.publish(message).await?;
        self.meter.confirmed(0);
        Ok(receipt)
    }
}

#[async_trait]
impl Publisher for Nowhere {
    async fn publish(&self, message: Outgoing) -> Result<Receipt, PublishError> {
        Ok(Receipt::new(message.destination, None))
    }
}

#[async_trait]
impl Source for WatchedSource {
    fn capabilities(&self) -> Capabilities {
        self.inner.capabilities()
    }

    fn health(&self) -> Signal {
        self.inner.health()
    }

    async fn recv(&mut self, max: usize) -> Result<Batch, SourceError> {
        let batch = self.inner.recv(max).await?;
        self.tally.received();
        let watched = batch.into_iter().map(|delivery| {
            let tally = Arc::clone(&self.tally);
            let sent_at = sent_at(delivery.message.body.as_deref().unwrap_or_default());
            let number = tally.deliver(sent_at);
            delivery.map_acker(|inner| Box::new(WatchedAcker { inner, tally, number, sent_at }))
        });
        Batch::new(watched.collect()).ok_or(SourceError::Closed)
    }

    async fn close(self: Box<Self>) -> Result<(), SourceError> {
        self.inner.close().await
    }
}

#[async_trait]
impl Acker for WatchedAcker {
    #[expect(clippy::disallowed_methods, reason = "a decorator passes on what the core was allowed to do")]
    async fn ack(self: Box<Self>) -> Result<Settled, SettleError> {
        let turn = self.tally.turn();
        let settled = self.inner.ack().await?;
        self.tally.answered(self.number, turn, self.sent_at, settled);
        Ok(settled)
    }

    async fn give_back(self: Box<Self>, when: Redelivery) -> Result<Settled, SettleError> {
        self.inner.give_back(when).await
    }

    fn is_lost(&self) -> bool {
        self.inner.is_lost()
    }
}
