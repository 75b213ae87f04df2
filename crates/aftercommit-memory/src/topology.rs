//! Declares and checks the queues and bindings of a subscription.

use std::sync::Arc;
use std::time::Duration;

use aftercommit_core::{Binding, BrokerError, Delay, Finding, Subscription};

use crate::server::broken::Broken;
use crate::server::queue::{Overflow, Queue};
use crate::server::state::{Route, State};

const DEAD_LETTERS: &str = ".dead";

/// The name of a consumer's dead-letter queue.
pub(crate) fn dead_letters(subscription: &Subscription, mixed: bool) -> String {
    if mixed {
        return format!("all{DEAD_LETTERS}");
    }
    format!("{}.{}{DEAD_LETTERS}", subscription.source, subscription.consumer)
}

/// The name of a consumer's retry tier for the given delay.
pub(crate) fn tier(subscription: &Subscription, after: Duration) -> String {
    format!("{}.{}.after.{}ms", subscription.source, subscription.consumer, after.as_millis())
}

pub(crate) fn is_dead_letters(queue: &str) -> bool {
    queue.ends_with(DEAD_LETTERS)
}

impl State {
    pub(crate) fn require_queue(&self, name: &str) -> Result<&Queue, BrokerError> {
        self.queues.get(name).ok_or_else(|| BrokerError::Topology {
            place: name.to_owned(),
            reason: "the queue does not exist".into(),
            source: None,
        })
    }

    /// The retry tiers that a subscription needs. A queue that delays messages natively needs none for its delays.
    fn tiers(&self, subscription: &Subscription) -> Vec<Duration> {
        let mut tiers = match self.settings.delay {
            Delay::Held { .. } if subscription.has_failures_at_broker() => subscription.retry.tiers(),
            _ => Vec::new(),
        };
        if self.distribution.is_partitioned() && subscription.has_failures_at_broker() {
            // Replays have their own offsets.
            tiers.push(Duration::ZERO);
        }
        tiers
    }

    /// The source, followed by the dead-letter queue if the subscription needs one.
    fn required_queues(&self, subscription: &Subscription) -> Vec<String> {
        let dead = dead_letters(subscription, self.is(Broken::DeadLettersMixed));
        [subscription.source.clone()]
            .into_iter()
            .chain(subscription.has_failures_at_broker().then_some(dead))
            .collect()
    }

    /// Moves due messages from the retry tiers to `queue`.
    pub(crate) fn drain_tiers(&mut self, queue: &str) {
        let now = self.now;
        let due: Vec<_> = self.queues.values_mut().flat_map(|tier| tier.take_due(queue, now)).collect();
        for entry in due {
            for name in self.tier_targets(queue) {
                let position = self.number();
                if let Some(queue) = self.queues.get_mut(&name) {
                    queue.push(position, entry.partition, Arc::clone(&entry.message), now);
                }
            }
        }
    }

    /// Only `queue`, or with [`Broken::AgainToEverybody`] every queue bound to the same exchange.
    fn tier_targets(&self, queue: &str) -> Vec<String> {
        let mut names = vec![queue.to_owned()];
        if self.is(Broken::AgainToEverybody) {
            let common = self.exchanges.values().filter(|routes| routes.iter().any(|it| it.queue == queue));
            let others = common.flatten().map(|route| route.queue.clone()).filter(|name| name != queue);
            names.extend(others);
        }
        names
    }

    pub(crate) fn declare(&mut self, subscription: &Subscription) -> Result<(), BrokerError> {
        let queues = self.required_queues(subscription);
        for name in &queues {
            let other = self.queues.get(name).is_some_and(|queue| queue.limit.is_some());
            if other && !self.is(Broken::DeclareAcceptsOther) {
                return Err(BrokerError::Topology {
                    place: name.clone(),
                    reason: "the queue exists with an unexpected length limit".into(),
                    source: None,
                });
            }
        }
        for name in &queues {
            let empties = self.is(Broken::DeclareEmpties);
            let queue = self.queues.entry(name.clone()).or_default();
            queue.is_ordered |= subscription.requires_order && *name == subscription.source;
            if empties {
                queue.clear();
            }
        }
        for after in self.tiers(subscription) {
            let waits = if self.is(Broken::TierComesAtOnce) { Duration::ZERO } else { after };
            let made = || Queue::tier(waits, subscription.source.clone());
            self.queues.entry(tier(subscription, after)).or_insert_with(made);
        }
        for binding in &subscription.bindings {
            let route = Route { key: binding.key.clone(), queue: subscription.source.clone() };
            let routes = self.exchanges.entry(binding.from.clone()).or_default();
            if !routes.contains(&route) {
                routes.push(route);
            }
        }
        self.attach_all();
        Ok(())
    }

    pub(crate) fn unbind(&mut self, subscription: &Subscription, binding: &Binding) {
        if self.is(Broken::UnbindForgets) {
            return;
        }
        if let Some(routes) = self.exchanges.get_mut(&binding.from) {
            routes.retain(|route| route.queue != subscription.source || route.key != binding.key);
        }
    }

    /// It also deletes the tiers and dead letters that an earlier form of the subscription has declared.
    pub(crate) fn retire(&mut self, subscription: &Subscription) {
        if self.is(Broken::RetireForgets) {
            return;
        }
        let source = &subscription.source;
        for routes in self.exchanges.values_mut() {
            routes.retain(|route| route.queue != *source);
        }
        self.queues.retain(|_, queue| !queue.is_tier_of(source));
        self.delete_queue(&dead_letters(subscription, self.is(Broken::DeadLettersMixed)));
        self.delete_queue(source);
    }

    pub(crate) fn check(&self, subscription: &Subscription) -> Vec<Finding> {
        let source = &subscription.source;
        let queues = self.required_queues(subscription);
        let mut findings = Vec::new();
        for (name, blind) in queues.iter().zip([Broken::CheckBlindToSource, Broken::CheckBlindToDeadLetter]) {
            match self.queues.get(name).map(|queue| queue.limit) {
                None if !self.is(blind) => {
                    findings.push(Finding::refuse(name, "the queue does not exist", "declare it"));
                }
                Some(Some(limit))
                    if limit.overflow == Overflow::DropOldest && !self.is(Broken::CheckBlindToLimit) =>
                {
                    let what = format!("the queue drops its oldest message above {} messages", limit.max);
                    let fix = "make it refuse new messages instead";
                    findings.push(if name == source {
                        Finding::drops_messages(subscription, "max-length", name, what, fix)
                    } else {
                        Finding::refuse(name, what, fix)
                    });
                }
                None | Some(_) => {}
            }
        }
        let tiers = self.tiers(subscription).into_iter().map(|after| tier(subscription, after));
        for missing in tiers.filter(|name| !self.queues.contains_key(name)) {
            findings.push(Finding::refuse(missing, "the retry tier does not exist", "declare it"));
        }
        for binding in &subscription.bindings {
            let route = Route { key: binding.key.clone(), queue: source.clone() };
            let bound = self.exchanges.get(&binding.from).is_some_and(|routes| routes.contains(&route));
            if !bound && !self.is(Broken::CheckBlindToRoute) {
                let what = format!("no route from {}/{}", binding.from, binding.key);
                findings.push(Finding::refuse(source, what, "bind it"));
            }
        }
        if self.is(Broken::CheckCriesWolf) {
            findings.push(Finding::warn(source, "injected false finding", "ignore it"));
        }
        findings
    }
}
