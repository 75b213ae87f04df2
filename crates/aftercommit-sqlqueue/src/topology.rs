//! Queue names and startup findings.

use aftercommit_core::{Binding, Destination, Finding, Subscription};

/// Which parts of a subscription's topology exist.
#[derive(Clone, Debug)]
pub(crate) struct Inspection {
    pub(crate) source: bool,
    pub(crate) dead_letters: bool,
    /// Bindings without a route to this queue.
    pub(crate) unbound: Vec<Binding>,
    /// Whether the file has tables other than the queue's.
    pub(crate) shared: bool,
}

/// A consumer's dead-letter queue. Each consumer has its own, because consumers of one queue fail on different
/// messages.
pub(crate) fn dead_letter_queue(subscription: &Subscription) -> String {
    format!("{}.{}.dead", subscription.source, subscription.consumer)
}

/// The default exchange routes to any queue by name.
pub(crate) fn dead_letter(subscription: &Subscription) -> Destination {
    Destination::new("").with_routing_key(dead_letter_queue(subscription))
}

/// Reports what threatens the delivery guarantee.
pub(crate) fn findings(subscription: &Subscription, found: &Inspection) -> Vec<Finding> {
    let declare = "declare the subscription";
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
    if found.shared {
        findings.push(Finding::warn(
            "the queue file",
            "the file contains other tables: their writers and the queue's block each other",
            "give the queue a file of its own",
        ));
    }
    findings
}
