//! Follows the operator's pause.

use std::time::Duration;

use aftercommit_core::StoreError;
use aftercommit_core::driver::{chain, inert};

use super::Maintenance;
use crate::control::Instance;

pub(super) const INTERVAL: Duration = Duration::from_secs(1);

impl Maintenance {
    /// Called before the source is opened, so that a restart during a pause receives nothing.
    pub(crate) async fn read_first_pause(&self) -> Result<(), StoreError> {
        if self.settings.operator_control { self.read_pause().await } else { Ok(()) }
    }

    /// Called before the first message is received. An operator pauses and then lists the instances, and this does the reverse, so
    /// either the operator sees this instance or it sees the pause.
    pub(crate) async fn register(&self) -> Result<(), StoreError> {
        if !self.settings.operator_control {
            return Ok(());
        }
        if let Err(error) = self.control.heartbeat(&self.describe(&Instance::default(), Duration::ZERO)).await
        {
            tracing::debug!(error = %inert(chain(&error)), "failed to record a heartbeat");
        }
        self.read_pause().await
    }

    pub(super) async fn follow_pause(&self) {
        let mut failures = 0_u64;
        while self.tick(INTERVAL).await {
            let result = self.read_pause().await;
            failures = if result.is_ok() { 0 } else { failures + 1 };
            // One dead connection is not yet an outage.
            if let (Err(error), 2) = (result, failures) {
                tracing::warn!(
                    consumer = %self.subscription.consumer, error = %inert(chain(&error)),
                    "failed to read whether the consumer is paused; keeping its state"
                );
            }
        }
    }

    async fn read_pause(&self) -> Result<(), StoreError> {
        let pause = self.control.pauses(Some(&self.subscription.consumer)).await?.pop();
        if self.health.pause.set_by_operator(pause.is_some())
            && let Some(pause) = pause
        {
            tracing::warn!(
                consumer = %pause.consumer, reason = %inert(&pause.reason),
                "the consumer has been paused; `aftercommit consumer resume` ends the pause"
            );
        }
        Ok(())
    }
}
