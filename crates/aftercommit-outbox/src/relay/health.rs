//! Readiness and liveness of a relay.

use aftercommit_core::Signal;
use tokio_util::sync::CancellationToken;

/// The health of a running relay. Clones observe the same relay, and no method waits.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct Health {
    pub(super) signals: Vec<Signal>,
    pub(super) stop: CancellationToken,
    pub(super) ended: CancellationToken,
}

impl Health {
    /// Returns the reasons that the relay is not publishing, each as `part: reason`; empty if it is ready.
    #[must_use]
    pub fn not_ready(&self) -> Vec<String> {
        if self.stop.is_cancelled() {
            return vec![format!("relay: {}", if self.is_alive() { "shutting down" } else { "stopped" })];
        }
        self.signals
            .iter()
            .filter_map(|signal| Some(format!("{}: {}", signal.part(), signal.reason()?)))
            .collect()
    }

    /// Whether the relay is still running. It recovers from outages by itself, so they need no restart.
    #[must_use]
    pub fn is_alive(&self) -> bool {
        !self.ended.is_cancelled()
    }
}
