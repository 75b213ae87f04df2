//! Checks the broker's topology, at startup and periodically.

use std::sync::Arc;
use std::time::Duration;

use aftercommit_core::{Broker, BrokerError, Finding, Severity, Signal, Subscription, inert};

use super::Maintenance;

/// The timeout of one topology check.
const CHECK_TIMEOUT: Duration = Duration::from_secs(30);

/// Logs the warnings, updates the health signal, and returns the findings that refuse a start.
pub(crate) async fn check_topology(
    broker: &dyn Broker,
    subscription: &Subscription,
    topology: &Signal,
) -> Result<Vec<Finding>, BrokerError> {
    let checked = tokio::time::timeout(CHECK_TIMEOUT, broker.check(subscription)).await;
    let findings = checked.map_err(|_| BrokerError::Backend {
        product: broker.product(),
        action: "check the topology",
        source: format!("timed out after {CHECK_TIMEOUT:?}").into(),
    })??;
    let (refused, warned): (Vec<_>, Vec<_>) =
        findings.into_iter().partition(|finding| finding.severity == Severity::Refuse);
    for finding in &warned {
        tracing::warn!(consumer = %subscription.consumer, "{finding}");
    }
    match refused.first() {
        None => topology.set_up(),
        Some(finding) => topology.set_down(finding.to_string()),
    }
    Ok(refused)
}

impl Maintenance {
    /// Repeats the topology check, since a binding may be deleted at any time. A refusal is logged and makes the consumer
    /// not ready. Consumption continues, because messages that still arrive are handled correctly.
    pub(super) async fn recheck_topology(self: Arc<Self>) {
        let Self { broker, subscription, settings, health, topology, .. } = &*self;
        while health.stop.run_until_cancelled(tokio::time::sleep(settings.check_every)).await.is_some() {
            match check_topology(&**broker, subscription, topology).await {
                Ok(findings) => {
                    for finding in findings {
                        tracing::error!(consumer = %subscription.consumer, "the topology breaks the delivery guarantee: {finding}");
                    }
                }
                // The source's health already reports an unreachable broker.
                Err(error) => {
                    tracing::warn!(consumer = %subscription.consumer, error = %inert(&error), "failed to check the topology");
                }
            }
        }
    }
}
