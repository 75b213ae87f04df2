//! A broker decorator that feeds the meter. It costs aftercommit one allocation per message, which the baseline does
//! not pay.

mod tally;

use std::sync::Arc;
use std::time::Duration;

use aftercommit_core::history::{History, Partition};
use aftercommit_core::source::LossRecorder;
use aftercommit_core::target::BrokerIdentity;
use aftercommit_core::{
    Acker, Batch, Broker, BrokerError, Capabilities, Destination, Finding, Message, Outgoing, Progress,
    PublishError, Publisher, Receipt, Redelivery, SettleError, Settled, Signal, Source, SourceError,
    SourceState, Subscription,
};
use async_trait::async_trait;

use crate::meter::Meter;
use crate::payload::sent_at;
use tally::Tally;

pub(crate) struct Metered {
    pub(crate) inner: Arc<dyn Broker>,
    pub(crate) meter: Arc<Meter>,
    pub(crate) mode: Mode,
}

/// What is counted.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Mode {
    /// Deliveries and their acknowledgements.
    Consume,
    /// Publishes and their confirms.
    Publish,
    /// Publishes that are discarded and confirmed immediately.
    Discard,
}

struct MeteredPublisher {
    inner: Box<dyn Publisher>,
    meter: Arc<Meter>,
}

struct Discard;

struct MeteredSource {
    inner: Box<dyn Source>,
    tally: Arc<Tally>,
}

struct MeteredAcker {
    inner: Box<dyn Acker>,
    tally: Arc<Tally>,
    number: i64,
    sent_at: u64,
}

#[async_trait]
impl Broker for Metered {
    fn product(&self) -> &'static str {
        self.inner.product()
    }

    fn identity(&self) -> BrokerIdentity {
        self.inner.identity()
    }

    async fn history(&self, subscription: &Subscription) -> Result<History, BrokerError> {
        self.inner.history(subscription).await
    }

    async fn seek(&self, subscription: &Subscription, partitions: &[Partition]) -> Result<(), BrokerError> {
        self.inner.seek(subscription, partitions).await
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
        Ok(Box::new(MeteredSource { inner, tally: Arc::new(tally) }))
    }

    async fn source_with_recorder(
        &self,
        subscription: &Subscription,
        recorder: Arc<dyn LossRecorder>,
    ) -> Result<Box<dyn Source>, BrokerError> {
        let inner = self.inner.source_with_recorder(subscription, recorder).await?;
        let tally = Tally::new(Arc::clone(&self.meter), inner.capabilities().settlement);
        Ok(Box::new(MeteredSource { inner, tally: Arc::new(tally) }))
    }

    async fn publisher(&self) -> Result<Box<dyn Publisher>, BrokerError> {
        let inner = self.inner.publisher().await?;
        Ok(match self.mode {
            Mode::Consume => inner,
            Mode::Publish => Box::new(MeteredPublisher { inner, meter: Arc::clone(&self.meter) }),
            Mode::Discard => {
                Box::new(MeteredPublisher { inner: Box::new(Discard), meter: Arc::clone(&self.meter) })
            }
        })
    }

    fn again(&self, subscription: &Subscription, message: Message, after: Duration) -> Option<Outgoing> {
        self.inner.again(subscription, message, after)
    }

    async fn lag(&self, subscription: &Subscription) -> Result<Option<u64>, BrokerError> {
        self.inner.lag(subscription).await
    }

    async fn progress(&self, subscription: &Subscription) -> Result<Progress, BrokerError> {
        self.inner.progress(subscription).await
    }

    fn dead_letter(&self, subscription: &Subscription) -> Destination {
        self.inner.dead_letter(subscription)
    }

    async fn dead_letters(&self, subscription: &Subscription) -> Result<Box<dyn Source>, BrokerError> {
        self.inner.dead_letters(subscription).await
    }

    async fn replay_window(&self, subscription: &Subscription) -> Result<Option<Duration>, BrokerError> {
        self.inner.replay_window(subscription).await
    }

    async fn source_state(&self, subscription: &Subscription) -> Result<SourceState, BrokerError> {
        self.inner.source_state(subscription).await
    }

    fn has_exact_counts(&self) -> bool {
        self.inner.has_exact_counts()
    }
}

#[async_trait]
impl Publisher for MeteredPublisher {
    async fn publish(&self, message: Outgoing) -> Result<Receipt, PublishError> {
        self.meter.received();
        let receipt = self.inner.publish(message).await?;
        self.meter.confirmed(0);
        Ok(receipt)
    }
}

#[async_trait]
impl Publisher for Discard {
    async fn publish(&self, message: Outgoing) -> Result<Receipt, PublishError> {
        Ok(Receipt::new(message.destination, None))
    }
}

#[async_trait]
impl Source for MeteredSource {
    fn capabilities(&self) -> Capabilities {
        self.inner.capabilities()
    }

    fn health(&self) -> Signal {
        self.inner.health()
    }

    async fn recv(&mut self, max: usize) -> Result<Batch, SourceError> {
        let batch = self.inner.recv(max).await?;
        self.tally.received();
        let metered = batch.into_iter().map(|delivery| {
            let tally = Arc::clone(&self.tally);
            let sent_at = sent_at(delivery.message.body.as_deref().unwrap_or_default());
            let number = tally.deliver(sent_at);
            delivery.map_acker(|inner| Box::new(MeteredAcker { inner, tally, number, sent_at }))
        });
        Batch::new(metered.collect()).ok_or(SourceError::Closed)
    }

    async fn close(self: Box<Self>) -> Result<(), SourceError> {
        self.inner.close().await
    }
}

#[async_trait]
impl Acker for MeteredAcker {
    #[expect(clippy::disallowed_methods, reason = "a decorator forwards the consumer's own ack")]
    async fn ack(self: Box<Self>) -> Result<Settled, SettleError> {
        let ack_number = self.tally.ack_number();
        let settled = self.inner.ack().await?;
        self.tally.acked(self.number, ack_number, self.sent_at, settled);
        Ok(settled)
    }

    async fn give_back(self: Box<Self>, when: Redelivery) -> Result<Settled, SettleError> {
        self.inner.give_back(when).await
    }

    fn is_lost(&self) -> bool {
        self.inner.is_lost()
    }
}
