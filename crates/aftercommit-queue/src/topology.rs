//! Queue names, routes and startup findings.

use aftercommit_core::driver::binding_key::covers;
use aftercommit_core::{Binding, BrokerError, Destination, Finding, Subscription};

/// Which parts of a subscription's topology exist.
#[derive(Clone, Debug)]
pub struct Inspection {
    /// The source queue.
    pub source: bool,
    /// The consumer's dead-letter queue.
    pub dead_letters: bool,
    /// Bindings without a route to this queue.
    pub unbound: Vec<Binding>,
}

/// Returns the bindings of a subscription that none of its queue's routes covers.
#[must_use]
pub fn unbound(subscription: &Subscription, routes: &[Binding]) -> Vec<Binding> {
    let is_bound = |binding: &Binding| {
        if binding.from.is_empty() {
            return binding.key == subscription.source;
        }
        routes.iter().any(|route| route.from == binding.from && covers(&route.key, &binding.key))
    };
    subscription.bindings.iter().filter(|binding| !is_bound(binding)).cloned().collect()
}

/// A consumer's dead-letter queue. Each consumer has its own, because consumers of one queue fail on different
/// messages.
#[must_use]
pub fn dead_letter_queue(subscription: &Subscription) -> String {
    format!("{}.{}.dead", subscription.source, subscription.consumer)
}

/// The default exchange routes to any queue by name.
#[must_use]
pub fn dead_letter(subscription: &Subscription) -> Destination {
    Destination::new("").with_routing_key(dead_letter_queue(subscription))
}

/// Reports what threatens the delivery guarantee.
#[must_use]
pub fn findings(subscription: &Subscription, found: &Inspection) -> Vec<Finding> {
    let declare = "declare the subscription, as a consumer does at startup by default";
    let mut findings = Vec::new();
    let source = format!("queue {}", subscription.source);
    if !found.source {
        findings.push(Finding::refuse(&source, "the queue is missing: nothing can be consumed", declare));
    }
    if !found.dead_letters && subscription.has_failures_at_broker() {
        let what = "the queue is missing: messages cannot be dead-lettered and stay in the source queue";
        findings.push(Finding::refuse(format!("queue {}", dead_letter_queue(subscription)), what, declare));
    }
    for Binding { from, key } in &found.unbound {
        let what = format!(
            "no route from exchange {from:?} with key {key:?}: publishes fail or reach only other queues"
        );
        findings.push(Finding::refuse(&source, what, declare));
    }
    findings
}

/// The error for a queue that does not exist.
#[must_use]
pub fn missing(queue: &str) -> BrokerError {
    BrokerError::Topology {
        place: format!("queue {queue}"),
        reason: "the queue does not exist; declare the subscription".to_owned(),
        source: None,
    }
}
