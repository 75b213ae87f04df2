use std::sync::Arc;
use std::time::Instant;

use aftercommit::core::{BrokerWrapper, PublishError, Receipt, Source};
use aftercommit::{Broker, Outgoing, Publisher};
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

impl BrokerWrapper for LabBroker {
    fn inner(&self) -> &dyn Broker {
        &*self.inner
    }

    fn wrap_source(&self, source: Box<dyn Source>) -> Box<dyn Source> {
        Box::new(LabSource::new(source, self.journal.clone(), self.trigger.clone()))
    }

    fn wrap_publisher(&self, inner: Box<dyn Publisher>) -> Box<dyn Publisher> {
        Box::new(LabPublisher { inner, journal: self.journal.clone(), crashes: self.crashes_after_publish })
    }
}

/// Only a relay publishes through it: the lab's consumers never retry or dead-letter.
struct LabPublisher {
    inner: Box<dyn Publisher>,
    journal: Journal,
    crashes: bool,
}

#[async_trait]
#[deny(clippy::missing_trait_methods)]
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

    /// Declines, so that the caller publishes each message and each is logged.
    async fn publish_in_order(&self, _: &[Outgoing]) -> Option<Vec<Result<Receipt, PublishError>>> {
        None
    }

    async fn check_size(&self, message: &Outgoing) -> Result<(), PublishError> {
        self.inner.check_size(message).await
    }

    fn max_message_size(&self) -> Option<usize> {
        self.inner.max_message_size()
    }

    fn queue_tables(&self) -> Option<aftercommit::core::driver::QueueTables> {
        None
    }
}

#[cfg(test)]
mod tests {
    use aftercommit::core::driver::Progress;
    use aftercommit::memory::MemoryBroker;

    use super::*;
    use crate::context::RunContext;

    #[tokio::test]
    async fn lag_and_progress_are_those_of_the_wrapped_broker() {
        let ctx = RunContext {
            lab: "consumer-crash".to_owned(),
            product: "memory".to_owned(),
            broker: String::new(),
            database: String::new(),
            destination: "orders".to_owned(),
            routes: true,
            run: "1".to_owned(),
        };
        let broker = LabBroker {
            inner: Arc::new(MemoryBroker::default()),
            journal: Journal::new(&ctx, None),
            trigger: CrashTrigger::default(),
            crashes_after_publish: false,
        };
        let subscription = ctx.subscription().unwrap();
        broker.declare(&subscription).await.unwrap();
        assert_eq!(broker.lag(&subscription).await.unwrap(), Some(0));
        assert_eq!(broker.progress(&subscription).await.unwrap(), Progress::Depth(0));
    }
}
