//! Whether events reach whom they must.
//!
//! A positive answer proves that *some* queue has the event. So the queues and bindings of consumers that somebody has named are
//! looked at, and while one is missing nothing is sent: it would be published, and lost for that consumer.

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

/// How long a look at one consumer may take.
const CHECK_TIMEOUT: Duration = Duration::from_secs(30);

impl RouteCheck {
    pub(crate) async fn run(self) {
        while self.stop.run_until_cancelled(tokio::time::sleep(self.every)).await.is_some() {
            if let Err(error) = self.check().await {
                self.report_unchecked(chain(&error));
            }
        }
    }

    /// Nothing is sent before the first time that all was seen.
    ///
    /// # Errors
    /// [`BrokerError`] when a consumer cannot be looked at: as it is named, or because the broker is away.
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
                Err(_) => unchecked.push(format!("{name}: no answer within {CHECK_TIMEOUT:?}")),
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
            tracing::error!(
                missing,
                "a consumer that must get the events cannot be reached: nothing is sent"
            );
        }
        self.signal.set_down(missing);
    }

    /// What was known stays true.
    pub(crate) fn report_unchecked(&self, reason: String) {
        tracing::warn!(reason, "a consumer that must get the events cannot be looked at now");
        if !self.signal.is_up() {
            self.signal.set_down(reason);
        }
    }
}
