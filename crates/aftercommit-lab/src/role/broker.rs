use std::sync::Arc;
use std::time::{Duration, Instant};

use aftercommit::core::history::{History, Partition};
use aftercommit::core::source::LossRecorder;
use aftercommit::core::target::BrokerIdentity;
use aftercommit::core::{BrokerError, Finding, PublishError, Receipt, Source, SourceState};
use aftercommit::{Broker, Destination, Message, Outgoing, Publisher, Subscription};
use async_trait::async_trait;

use super::journal::{Journal, Sender};
use super::source::LabSource;
use crate::crash_trigger::CrashTrigger;

/// A broker decorator that logs each delivery, acknowledgement and confirmation.
pub(super) struct LabBroker {
    pub(super) inner: Arc<dyn Broker>,
    pub(super) journal: Journal,
    pub(super) trigger: CrashTrigger,
    pub(super) crashes_after_publish: bool,
}

#[async_trait]
impl Broker for LabBroker {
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
        Ok(Box::new(LabSource::new(inner, self.journal.clone(), self.trigger.clone())))
    }

    async fn source_with_recorder(
        &self,
        subscription: &Subscription,
        recorder: Arc<dyn LossRecorder>,
    ) -> Result<Box<dyn Source>, BrokerError> {
        let inner = self.inner.source_with_recorder(subscription, recorder).await?;
        Ok(Box::new(LabSource::new(inner, self.journal.clone(), self.trigger.clone())))
    }

    async fn publisher(&self) -> Result<Box<dyn Publisher>, BrokerError> {
        let (inner, journal) = (self.inner.publisher().await?, self.journal.clone());
        Ok(Box::new(LabPublisher { inner, journal, crashes: self.crashes_after_publish }))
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

/// Only a relay publishes through it: the lab's consumers never retry or dead-letter.
struct LabPublisher {
    inner: Box<dyn Publisher>,
    journal: Journal,
    crashes: bool,
}

#[async_trait]
impl Publisher for LabPublisher {
    async fn publish(&self, outgoing: Outgoing) -> Result<Receipt, PublishError> {
        // A relay publishes several batches at once. The crash would leave an unknown number of them at the broker.
        let _one_at_a_time = self.journal.broker_lock().await;
        let (message, since) = (outgoing.message.clone(), Instant::now());
        let receipt = self.inner.publish(outgoing).await?;
        self.journal.sent(Sender::Relay, &message, since, "confirmed");
        if self.crashes {
            self.journal.crash_after(Sender::Relay, &message, since);
        }
        Ok(receipt)
    }
}
