//! Follows the operator's pause.

use std::time::Duration;

use aftercommit_core::{Fault, StoreError, chain, inert};

use super::Maintenance;
use crate::control::{ConsumerControl, Instance};

pub(super) const INTERVAL: Duration = Duration::from_secs(1);

impl Maintenance {
    /// Called before the source is opened, so that a restart during a pause receives nothing.
    pub(crate) async fn read_first_pause(&mut self) -> Result<(), StoreError> {
        let Some(store) = self.control.as_deref() else { return Ok(()) };
        match store.check().await {
            Ok(()) => self.read_pause(store).await.map(|()| self.has_control_tables = true),
            Err(error) if error.fault() == Fault::Schema => {
                tracing::warn!(consumer = %self.subscription.consumer, error = %inert(chain(&error)), "operators can neither list nor pause this instance");
                Ok(())
            }
            Err(error) => Err(error),
        }
    }

    /// Called before the first message is received. An operator pauses and then lists the instances, and this does the reverse, so
    /// either the operator sees this instance or it sees the pause.
    pub(crate) async fn register(&self) -> Result<(), StoreError> {
        let Some(store) = self.control.as_deref().filter(|_| self.rebuild_obstacle().is_none()) else {
            return Ok(());
        };
        if let Err(error) = store.heartbeat(&self.describe(&Instance::default(), Duration::ZERO)).await {
            tracing::debug!(error = %inert(chain(&error)), "failed to record a heartbeat");
        }
        self.read_pause(store).await
    }

    /// Why this instance cannot take part in a rebuild.
    pub(crate) fn rebuild_obstacle(&self) -> Option<String> {
        let cannot_pause =
            "operators cannot pause it; grant it the privileges on inbox_pauses and inbox_instances";
        match &self.settings.rebuild_obstacle {
            Some(obstacle) => Some(obstacle.clone()),
            None if !self.has_control_tables => Some(cannot_pause.to_owned()),
            None => None,
        }
    }

    pub(super) async fn follow_pause(&self, store: &dyn ConsumerControl) {
        let mut failures = 0_u64;
        while self.tick(INTERVAL).await {
            let result = self.read_pause(store).await;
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

    async fn read_pause(&self, store: &dyn ConsumerControl) -> Result<(), StoreError> {
        let pause = store.pauses(Some(&self.subscription.consumer)).await?.pop();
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
