//! The events that need no subscriber.

use std::collections::BTreeSet;

use aftercommit_core::{Binding, Destination};
use parking_lot::Mutex;
use tokio::sync::Notify;

use crate::routes::RecordedConsumer;
use crate::store::Claimed;

/// Follows the error of an unroutable event.
pub(crate) const ADVICE: &str = "bind a queue or add a subscription, or if the event needs no subscriber, run the relay with --allow-unroutable or \
    --allow-unroutable-type (Relay::allow_unroutable, Relay::allow_unroutable_type)";

#[derive(Clone, Debug, Default)]
pub(crate) struct AllowedUnroutable {
    pub(crate) destinations: BTreeSet<String>,
    pub(crate) event_types: BTreeSet<String>,
}

impl AllowedUnroutable {
    pub(crate) fn covers(&self, event: &Claimed) -> bool {
        self.destinations.contains(&event.destination.name)
            || event.message.event_type.as_ref().is_some_and(|name| self.event_types.contains(name))
    }
}

/// The bindings that recorded consumers have dropped. An event that is unroutable only for that reason has no subscriber left.
#[derive(Default)]
pub(crate) struct RemovedBindings {
    bindings: Mutex<Bindings>,
    /// Notified when an event is unroutable for another reason, which may be a removal that is not known yet.
    pub(crate) unexplained: Notify,
}

#[derive(Default)]
struct Bindings {
    removed: Vec<Binding>,
    current: Vec<Binding>,
}

impl RemovedBindings {
    pub(crate) fn set(&self, consumers: &[RecordedConsumer]) {
        let removed = consumers.iter().flat_map(|it| it.removed_bindings.clone()).collect();
        let current = consumers.iter().flat_map(|it| it.subscription.bindings.clone()).collect();
        *self.bindings.lock() = Bindings { removed, current };
    }

    /// Whether they are the only reason why this destination is unroutable.
    pub(crate) fn explain(&self, destination: &Destination) -> bool {
        let bindings = self.bindings.lock();
        let any_matches = |all: &[Binding]| all.iter().any(|binding| binding.matches(destination));
        let is_explained = any_matches(&bindings.removed) && !any_matches(&bindings.current);
        if !is_explained {
            self.unexplained.notify_one();
        }
        is_explained
    }
}
