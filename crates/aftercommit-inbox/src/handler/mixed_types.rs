//! Notices that a handler without a router gets more than one event type.

use std::sync::{Once, OnceLock};

use aftercommit_core::driver::inert;
use aftercommit_core::{ConsumerName, Message};

/// The first event type that a handler has got.
#[derive(Debug)]
pub(crate) struct MixedTypes {
    first: OnceLock<String>,
    warned: Once,
    /// The router of the consumer's mode.
    router: &'static str,
}

impl MixedTypes {
    pub(crate) const fn new(is_leased: bool) -> Self {
        let router = if is_leased { "LeaseRouter" } else { "Router" };
        Self { first: OnceLock::new(), warned: Once::new(), router }
    }

    /// Warns once, before the handler gets the second type.
    pub(crate) fn observe(&self, consumer: &ConsumerName, message: &Message) {
        let Some(event_type) = &message.event_type else { return };
        let first = self.first.get_or_init(|| event_type.clone());
        if first == event_type {
            return;
        }
        self.warned.call_once(|| {
            tracing::warn!(
                "{consumer} passes both {} and {} to one handler, which does not select by event type; use a {}, or call \
                 Consumer::accept_mixed_types if the handler is meant for every type",
                inert(first),
                inert(event_type),
                self.router
            );
        });
    }
}
