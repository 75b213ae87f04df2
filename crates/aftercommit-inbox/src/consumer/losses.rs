//! Records the messages that were deleted unread, by themselves or with their source.

use std::sync::Arc;

use aftercommit_core::driver::facts::Loss;
use aftercommit_core::driver::source::LossRecorder;
use aftercommit_core::driver::{chain, inert};
use aftercommit_core::{Broker, ConsumerName, Subscription};
use async_trait::async_trait;

use crate::backoff::outage_backoff;
use crate::control::ConsumerControl;

/// It keeps nothing across a pause or a shutdown, because the position at the broker shows a loss until it is recorded.
pub(crate) struct Recorder {
    control: Arc<dyn ConsumerControl>,
    consumer: ConsumerName,
    source: String,
    has_exact_counts: bool,
}

impl Recorder {
    pub(crate) fn new(
        control: Arc<dyn ConsumerControl>,
        broker: &dyn Broker,
        subscription: &Subscription,
    ) -> Self {
        Self {
            control,
            consumer: subscription.consumer.clone(),
            source: subscription.source.clone(),
            has_exact_counts: broker.has_exact_counts(),
        }
    }
}

#[async_trait]
impl LossRecorder for Recorder {
    async fn record(&self, losses: &[Loss]) {
        let Self { control, consumer, source, has_exact_counts } = self;
        if losses.iter().any(Loss::is_of_source) {
            tracing::warn!(
                %consumer, source = %inert(source),
                "the source was deleted or replaced; its unread messages, and those published while it was missing, may be lost"
            );
        }
        let mut losses = losses.to_vec();
        for loss in &mut losses {
            loss.is_certain &= *has_exact_counts;
        }
        let mut failures = 0_u32;
        while let Err(error) = control.record_losses(consumer, source, &losses).await {
            let lost = losses.iter().map(Loss::to_string).collect::<Vec<_>>().join(", ");
            tracing::warn!(
                %consumer, lost, error = %inert(chain(&error)),
                "failed to record a loss; retrying before the consumer continues past it"
            );
            tokio::time::sleep(outage_backoff(failures)).await;
            failures = failures.saturating_add(1);
        }
    }
}

impl std::fmt::Debug for Recorder {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Recorder").field("consumer", &self.consumer).finish_non_exhaustive()
    }
}
