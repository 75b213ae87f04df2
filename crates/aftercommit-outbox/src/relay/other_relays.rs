//! Keeps two relays from taking the same events to different brokers, each of which would get only some of them.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use aftercommit_core::driver::facts::RelayHeartbeat;
use aftercommit_core::driver::target::RelayTarget;
use aftercommit_core::driver::{chain, inert};
use aftercommit_core::{BoxFuture, ConfigError, Signal};

use crate::error::RelayError;
use crate::lane::scan::RescanSignal;
use crate::store::erased::AnyOutbox;

const POLL_INTERVAL: Duration = Duration::from_millis(250);

/// Refuses a start once such a relay has sent another heartbeat. One that was killed is waited for until its last one is overdue.
pub(crate) fn check(
    store: Arc<dyn AnyOutbox>,
    own: RelayTarget,
) -> BoxFuture<'static, Result<(), RelayError>> {
    Box::pin(async move {
        let mut first_numbers = HashMap::new();
        loop {
            let mut has_conflict = false;
            for relay in store.running_relays().await? {
                let Some(reason) = conflict(&relay, &own) else { continue };
                has_conflict = true;
                let first = first_numbers.entry(relay.id.clone()).or_insert_with(|| {
                    let process = inert(relay.process());
                    tracing::info!(
                        "checking whether the relay {process}, which has another broker or prefix, still runs"
                    );
                    relay.number
                });
                if *first != relay.number {
                    return Err(ConfigError::Invalid { what: "the relay's broker", reason }.into());
                }
            }
            if !has_conflict {
                return Ok(());
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    })
}

fn conflict(relay: &RelayHeartbeat, own: &RelayTarget) -> Option<String> {
    let target = relay.target.as_ref().filter(|target| target.conflicts_with(own))?;
    Some(format!(
        "the relay {} publishes this outbox to {}, and this relay to {}, so each would get only some of the events; give them the same \
         broker and prefix, stop one, or divide the events with only_destination and except_destination",
        inert(relay.process()),
        inert(target),
        inert(own)
    ))
}

/// Pauses a running relay while such a relay runs too, as after two simultaneous starts.
pub(crate) struct OtherRelays {
    pub(crate) signal: Signal,
    pub(crate) rescan: RescanSignal,
}

impl OtherRelays {
    pub(crate) async fn compare(&self, store: &dyn AnyOutbox, own: &RelayTarget) {
        let relays = match store.running_relays().await {
            Ok(relays) => relays,
            // The heartbeat reports a revoked privilege, and the lanes an unavailable database.
            Err(error) => {
                return tracing::debug!(error = %inert(chain(&error)), "failed to list the other relays");
            }
        };
        match relays.iter().find_map(|relay| conflict(relay, own)) {
            Some(reason) => {
                if self.signal.is_up() {
                    tracing::error!("publishing is paused: {reason}");
                }
                self.signal.set_down(reason);
            }
            None if self.signal.is_up() => {}
            None => {
                self.rescan.raise();
                self.signal.set_up();
            }
        }
    }
}
