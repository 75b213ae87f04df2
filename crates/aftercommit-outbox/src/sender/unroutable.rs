//! The events that need no subscriber.

use std::collections::BTreeSet;

use crate::store::Claimed;

/// Follows the error of an unroutable event.
pub(crate) const ADVICE: &str = "bind a queue, or if the event needs no subscriber, run the relay with --allow-unroutable or \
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
