//! Records the messages that a source finds deleted unread.

use std::sync::Arc;

use aftercommit_core::facts::Loss;
use aftercommit_core::source::LossRecorder;
use aftercommit_core::{ConsumerName, Fault, Subscription, chain, inert};
use async_trait::async_trait;

use crate::backoff::outage_backoff;
use crate::control::ConsumerControl;

/// It keeps nothing across a pause or a shutdown, because the position at the broker shows a loss until it is recorded.
pub(super) struct Recorder {
    control: Option<Arc<dyn ConsumerControl>>,
    consumer: ConsumerName,
    source: String,
}

impl Recorder {
    pub(super) fn new(control: Option<Arc<dyn ConsumerControl>>, subscription: &Subscription) -> Self {
        Self { control, consumer: subscription.consumer.clone(), source: subscription.source.clone() }
    }
}

#[async_trait]
impl LossRecorder for Recorder {
    async fn record(&self, losses: &[Loss]) {
        let Self { control, consumer, source } = self;
        let Some(facts) = control.as_deref().and_then(ConsumerControl::facts) else { return };
        let mut failures = 0_u32;
        while let Err(error) = facts.record_losses(consumer, source, losses).await {
            let lost = Vec::from_iter(losses.iter().map(Loss::to_string)).join(", ");
            if !error.is_retryable() && error.fault() != Fault::Full {
                tracing::error!(
                    %consumer, lost, error = %inert(chain(&error)),
                    "failed to record that messages were deleted unread; consumption continues, and `aftercommit status` will not show them"
                );
                return;
            }
            tracing::warn!(
                %consumer, lost, error = %inert(chain(&error)),
                "failed to record that messages were deleted unread; retrying while the messages after them wait"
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
