//! Checks the broker's topology, at startup and periodically.

use std::collections::HashSet;
use std::sync::Arc;
use std::time::Duration;

use aftercommit_core::driver::inert;
use aftercommit_core::{Broker, BrokerError, Concern, Finding, Severity, Signal, Subscription};
use parking_lot::Mutex;

use super::{Maintenance, SHORT_INTERVAL};

/// The timeout of one topology check.
const CHECK_TIMEOUT: Duration = Duration::from_secs(30);

pub(crate) struct TopologyCheck {
    pub(crate) signal: Signal,
    /// The findings of the last check, which are not reported again.
    known: Mutex<Vec<Finding>>,
    /// What the subscriptions of this store have warned that they cannot check.
    unchecked: Arc<Mutex<HashSet<String>>>,
}

impl TopologyCheck {
    pub(crate) fn new(unchecked: Arc<Mutex<HashSet<String>>>) -> Self {
        Self { signal: Signal::new("topology", "not checked yet"), known: Mutex::default(), unchecked }
    }

    /// Updates the health signal, logs the new warnings, and returns the new findings that refuse a start.
    pub(crate) async fn run(
        &self,
        broker: &dyn Broker,
        subscription: &Subscription,
    ) -> Result<Vec<Finding>, BrokerError> {
        let checked = tokio::time::timeout(CHECK_TIMEOUT, broker.check(subscription)).await;
        let findings = checked.map_err(|_| BrokerError::Backend {
            product: broker.product(),
            action: "check the topology",
            source: format!("timed out after {CHECK_TIMEOUT:?}").into(),
        })??;
        let is_refusal = |finding: &Finding| finding.severity == Severity::Refuse;
        match findings.iter().find(|finding| is_refusal(finding)) {
            None => self.signal.set_up(),
            Some(finding) => self.signal.set_down(finding.to_string()),
        }
        let known = std::mem::replace(&mut *self.known.lock(), findings.clone());
        let (refused, warned): (Vec<_>, Vec<_>) =
            findings.into_iter().filter(|finding| !known.contains(finding)).partition(is_refusal);
        for finding in &warned {
            // The same missing access affects every queue, so one warning is enough.
            let is_repeated =
                finding.concern == Concern::Unchecked && !self.unchecked.lock().insert(finding.what.clone());
            if is_repeated {
                tracing::info!(consumer = %subscription.consumer, "{} is not fully checked either", finding.place);
            } else {
                tracing::warn!(consumer = %subscription.consumer, "{finding}");
            }
        }
        Ok(refused)
    }
}

impl Maintenance {
    /// Repeats the topology check, since a binding may be deleted at any time. A refusal is logged and makes the consumer
    /// not ready. Consumption continues, because messages that still arrive are handled correctly.
    pub(super) async fn recheck_topology(self: Arc<Self>) {
        let Self { broker, subscription, settings, health, topology, .. } = &*self;
        let usual = settings.check_every;
        let interval = || if topology.signal.is_up() { usual } else { usual.min(SHORT_INTERVAL) };
        let mut last_error = None;
        while health.stop.run_until_cancelled(tokio::time::sleep(interval())).await.is_some() {
            match topology.run(&**broker, subscription).await {
                Ok(refused) => {
                    last_error = None;
                    for finding in refused {
                        tracing::error!(consumer = %subscription.consumer, "the topology breaks the delivery guarantee: {finding}");
                    }
                }
                // The source's health already reports an unreachable broker.
                Err(error) => {
                    if last_error.replace(error.to_string()) != last_error {
                        tracing::warn!(consumer = %subscription.consumer, error = %inert(&error), "failed to check the topology");
                    }
                }
            }
        }
    }
}
