//! Which consumers a relay requires, and what the broker shows of their routes.

use std::time::Duration;

use aftercommit_core::driver::target::RelayTarget;
use aftercommit_core::driver::{chain, inert};
use aftercommit_core::{Broker, BrokerError, Finding, Severity, SourceState, Subscription};

use crate::routes::RecordedConsumer;

/// Why a relay requires a route.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Requirement {
    /// [`Relay::require_route`](crate::Relay::require_route) states it, so the route must be verified.
    Stated,
    /// It is the recorded queue of a running consumer, which will declare it again.
    Running,
    /// It is recorded, and its absence must not stop the other consumers' events. A topic counts as this too, because a publish to a
    /// missing one fails by itself.
    Recorded,
}

impl Requirement {
    pub(super) fn of(consumer: &RecordedConsumer) -> Self {
        let is_queue = !consumer.subscription.bindings.is_empty();
        if consumer.is_running && is_queue { Self::Running } else { Self::Recorded }
    }
}

/// What the broker shows of a route.
pub(super) enum Found {
    Present,
    Missing(String),
    Unchecked(String),
}

/// Whether the relay can publish an event that is meant for this consumer.
pub(super) fn is_served(consumer: &RecordedConsumer, relay: &RelayTarget) -> bool {
    let Subscription { source, bindings, .. } = &consumer.subscription;
    let reads_destination = if bindings.is_empty() {
        relay.publishes_to(source)
    } else {
        bindings.iter().any(|binding| relay.publishes_to(&binding.from))
    };
    reads_destination && !consumer.broker.differs_from(&relay.broker)
}

/// Returns the subscription without the settings that do not concern the arrival of events.
pub(super) fn route_of(consumer: &RecordedConsumer) -> Subscription {
    let mut route = consumer.subscription.clone().unordered().failures_in_database();
    route.inbox_retention = None;
    route
}

pub(super) async fn inspect(
    broker: &dyn Broker,
    route: &Subscription,
    requirement: Requirement,
    timeout: Duration,
) -> Result<Found, BrokerError> {
    let inspection = async {
        match requirement {
            Requirement::Stated => inspect_stated(broker, route).await,
            Requirement::Running | Requirement::Recorded => match inspect_recorded(broker, route).await {
                // The relay's user need not have access to the consumers' sources.
                Err(error) if !error.is_retryable() => Ok(Found::Present),
                found => found,
            },
        }
    };
    let timed_out = |_| Ok(Found::Unchecked(format!("check timed out after {timeout:?}")));
    tokio::time::timeout(timeout, inspection).await.unwrap_or_else(timed_out)
}

/// Precedes the repair of a recorded route's gap. A recreated exchange has no bindings, which the broker may not show.
pub(super) async fn restore_bindings(broker: &dyn Broker, route: &Subscription, timeout: Duration) -> Found {
    let restore = async {
        for binding in &route.bindings {
            match broker.restore_binding(route, binding).await {
                Ok(()) => {}
                Err(error) if error.is_retryable() => return Found::Unchecked(chain(&error)),
                // The relay's user need not have access to the consumers' sources.
                Err(error) => tracing::warn!(
                    consumer = route.consumer.as_str(),
                    error = %inert(chain(&error)),
                    "failed to make sure of a binding; if its exchange was recreated, restart that consumer and republish its events"
                ),
            }
        }
        Found::Present
    };
    let timed_out = |_| Found::Unchecked(format!("binding timed out after {timeout:?}"));
    tokio::time::timeout(timeout, restore).await.unwrap_or_else(timed_out)
}

async fn inspect_stated(broker: &dyn Broker, route: &Subscription) -> Result<Found, BrokerError> {
    let findings = broker.check(route).await?;
    let unchecked = || describe(&findings, Severity::Unseen).map(Found::Unchecked);
    Ok(describe(&findings, Severity::Refuse).map(Found::Missing).or_else(unchecked).unwrap_or(Found::Present))
}

/// What the broker does not show counts as present.
async fn inspect_recorded(broker: &dyn Broker, route: &Subscription) -> Result<Found, BrokerError> {
    let findings = if route.bindings.is_empty() { None } else { Some(broker.check(route).await) };
    let is_verified = matches!(&findings, Some(Ok(findings)) if findings.is_empty());
    if !is_verified && broker.source_state(route).await? == SourceState::Missing {
        return Ok(Found::Missing(format!("its source {} is missing", route.source)));
    }
    let findings = findings.transpose()?.unwrap_or_default();
    Ok(describe(&findings, Severity::Refuse).map_or(Found::Present, Found::Missing))
}

fn describe(findings: &[Finding], severity: Severity) -> Option<String> {
    let found = Vec::from_iter(findings.iter().filter(|it| it.severity == severity).map(ToString::to_string));
    (!found.is_empty()).then(|| found.join("; "))
}
