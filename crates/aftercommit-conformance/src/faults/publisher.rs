//! Fault injection for publishers.

use async_trait::async_trait;

use aftercommit_core::{Outgoing, PublishError, Publisher, Receipt};

use super::script::{Injected, Script, Seam};

/// A publisher whose calls go through a [`Script`]. A skipped call is a retryable [`PublishError::Refused`]; a lost
/// response is [`PublishError::Unknown`].
pub struct FaultyPublisher {
    inner: Box<dyn Publisher>,
    script: Script,
}

impl FaultyPublisher {
    /// Wraps a publisher.
    #[must_use]
    pub fn new(inner: Box<dyn Publisher>, script: Script) -> Self {
        Self { inner, script }
    }
}

#[async_trait]
#[deny(clippy::missing_trait_methods)]
impl Publisher for FaultyPublisher {
    async fn publish(&self, message: Outgoing) -> Result<Receipt, PublishError> {
        let destination = message.destination.clone();
        let error = |injected: Injected| match injected {
            Injected::NotMade => {
                PublishError::Refused { destination, reason: injected.to_string(), later: true }
            }
            Injected::AnswerLost => {
                PublishError::Unknown { destination, reason: injected.to_string(), source: None }
            }
        };
        let script = self.script.about(&message.message);
        script.across(Seam::Publish, self.inner.publish(message), error).await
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

    /// Declines, so that the caller publishes each message and each has its own fault points.
    async fn publish_in_order(&self, _: &[Outgoing]) -> Option<Vec<Result<Receipt, PublishError>>> {
        None
    }
}

impl std::fmt::Debug for FaultyPublisher {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("FaultyPublisher").finish_non_exhaustive()
    }
}
