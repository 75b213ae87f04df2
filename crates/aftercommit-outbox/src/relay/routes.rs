//! Checks that events can reach the required consumers.
//!
//! A confirmation proves only that *some* queue has the event. So publishing pauses while a required queue or binding
//! is missing; otherwise that consumer would never get the events.

use std::sync::Arc;
use std::time::Duration;

use aftercommit_core::{Broker, BrokerError, Severity, Signal, Subscription, chain};
use tokio_util::sync::CancellationToken;

pub(crate) struct RouteCheck {
    pub(crate) broker: Arc<dyn Broker>,
    pub(crate) consumers: Vec<Subscription>,
    pub(crate) signal: Signal,
    pub(crate) every: Duration,
    pub(crate) stop: CancellationToken,
}

/// Per consumer.
const CHECK_TIMEOUT: Duration = Duration::from_secs(30);

impl RouteCheck {
    pub(crate) async fn run(self) {
        while self.stop.run_until_cancelled(tokio::time::sleep(self.every)).await.is_some() {
            if let Err(error) = self.check().await {
                self.report_unchecked(chain(&error));
            }
        }
    }

    /// Updates the signal, which stays down until one check has verified every consumer. Fails if a subscription is
    /// invalid or the broker is unavailable.
    pub(crate) async fn check(&self) -> Result<(), BrokerError> {
        let (mut missing, mut unchecked) = (Vec::new(), Vec::new());
        for consumer in &self.consumers {
            let name = &consumer.consumer;
            match tokio::time::timeout(CHECK_TIMEOUT, self.broker.check(consumer)).await {
                Ok(Ok(findings)) => {
                    for found in findings {
                        match found.severity {
                            Severity::Refuse => missing.push(format!("{name}: {found}")),
                            Severity::Unseen => unchecked.push(format!("{name}: {found}")),
                            Severity::Warn => {}
                        }
                    }
                }
                Ok(Err(error)) => return Err(error),
                Err(_) => unchecked.push(format!("{name}: check timed out after {CHECK_TIMEOUT:?}")),
            }
        }
        if !missing.is_empty() {
            self.report_missing(missing.join("; "));
        } else if unchecked.is_empty() {
            self.signal.set_up();
        } else {
            self.report_unchecked(unchecked.join("; "));
        }
        Ok(())
    }

    fn report_missing(&self, missing: String) {
        if self.signal.reason().as_deref() != Some(&missing) {
            tracing::error!(missing, "a required consumer cannot be reached; publishing is paused");
        }
        self.signal.set_down(missing);
    }

    /// Leaves the signal up or down as it was.
    pub(crate) fn report_unchecked(&self, reason: String) {
        tracing::warn!(reason, "failed to check a required consumer");
        if !self.signal.is_up() {
            self.signal.set_down(reason);
        }
    }
}
