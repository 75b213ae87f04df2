//! A broker decorator that feeds the meter. It costs aftercommit one allocation per message, which the baseline does
//! not pay.

mod tally;

use std::sync::Arc;

use aftercommit_core::{
    Acker, Backlog, Batch, Broker, BrokerWrapper, Capabilities, Outgoing, PublishError, Publisher, Receipt,
    Redelivery, SettleError, Settled, Signal, Source, SourceError,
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

impl BrokerWrapper for Metered {
    fn inner(&self) -> &dyn Broker {
        &*self.inner
    }

    fn wrap_source(&self, inner: Box<dyn Source>) -> Box<dyn Source> {
        let tally = Tally::new(Arc::clone(&self.meter), inner.capabilities().settlement);
        Box::new(MeteredSource { inner, tally: Arc::new(tally) })
    }

    fn wrap_publisher(&self, publisher: Box<dyn Publisher>) -> Box<dyn Publisher> {
        let inner = match self.mode {
            Mode::Consume => return publisher,
            Mode::Publish => publisher,
            Mode::Discard => Box::new(Discard),
        };
        Box::new(MeteredPublisher { inner, meter: Arc::clone(&self.meter) })
    }
}

#[async_trait]
#[deny(clippy::missing_trait_methods)]
impl Publisher for MeteredPublisher {
    async fn publish(&self, message: Outgoing) -> Result<Receipt, PublishError> {
        self.meter.received();
        let receipt = self.inner.publish(message).await?;
        self.meter.confirmed(0);
        Ok(receipt)
    }

    /// Declines, so that the caller publishes each message and each is counted.
    async fn publish_in_order(&self, _: &[Outgoing]) -> Option<Vec<Result<Receipt, PublishError>>> {
        None
    }

    async fn check_size(&self, message: &Outgoing) -> Result<(), PublishError> {
        self.inner.check_size(message).await
    }

    fn max_message_size(&self) -> Option<usize> {
        self.inner.max_message_size()
    }

    fn queue_tables(&self) -> Option<aftercommit_core::driver::QueueTables> {
        None
    }
}

#[async_trait]
impl Publisher for Discard {
    async fn publish(&self, message: Outgoing) -> Result<Receipt, PublishError> {
        Ok(Receipt::new(message.destination, None))
    }
}

#[async_trait]
#[deny(clippy::missing_trait_methods)]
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

    async fn backlog(&mut self) -> Result<Backlog, SourceError> {
        self.inner.backlog().await
    }
}

#[async_trait]
#[deny(clippy::missing_trait_methods)]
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
