//! Warns of relays that take this one's events to another broker.

use std::collections::HashSet;

use aftercommit_core::driver::target::RelayTarget;
use aftercommit_core::driver::{chain, inert};

use crate::store::erased::AnyOutbox;

#[derive(Default)]
pub(crate) struct OtherRelays {
    /// The ids of the conflicting relays at the last comparison.
    reported: HashSet<String>,
}

impl OtherRelays {
    /// Warns once for each conflicting relay.
    pub(crate) async fn compare(&mut self, store: &dyn AnyOutbox, own: &RelayTarget) {
        let relays = match store.running_relays().await {
            Ok(relays) => relays,
            // The heartbeat reports a revoked privilege, and the lanes an unavailable database.
            Err(error) => {
                return tracing::debug!(error = %inert(chain(&error)), "failed to list the other relays");
            }
        };
        let reported = std::mem::take(&mut self.reported);
        for relay in relays {
            let Some(target) = relay.target.as_ref().filter(|it| it.conflicts_with(own)) else {
                continue;
            };
            if !reported.contains(&relay.id) {
                tracing::warn!(
                    "the relay {} publishes this outbox to {}, and this relay to {}, so each gets only some of the events; give them \
                     the same broker and prefix, or limit each relay to its own destinations",
                    inert(relay.process()),
                    inert(target),
                    inert(own)
                );
            }
            self.reported.insert(relay.id);
        }
    }
}
