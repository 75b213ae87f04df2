//! Notices the end of a broker outage when no event is left to show it: another relay has published them, or they were discarded.

use std::sync::Arc;
use std::time::Duration;

use aftercommit_core::Broker;
use tokio::time::timeout;

use crate::relay::settings::Settings;
use crate::sender::Sender;

/// Exceeds the longest delay of an unanswered event together with the backoff of the lanes before it.
const RESENT_WITHIN: Duration = Duration::from_mins(1);

pub(crate) struct BrokerProbe {
    pub(crate) broker: Arc<dyn Broker>,
    pub(crate) sender: Arc<Sender>,
    pub(crate) settings: Arc<Settings>,
}

impl BrokerProbe {
    /// A broker can accept connections and confirm nothing, so a connection counts only if this relay has nothing to resend. Events
    /// can be `pending` even then: behind a failed one, or with other relays. Cancel safe.
    pub(super) async fn run(&self, pending: u64) {
        let Settings { check_every, poll_every, publish_timeout, .. } = *self.settings;
        let idle_after =
            RESENT_WITHIN.saturating_add(check_every.max(poll_every)).saturating_add(publish_timeout);
        if let Some(last_failure) = self.sender.last_failure()
            && (pending == 0 || last_failure.elapsed() >= idle_after)
            && let Ok(Ok(_)) = timeout(publish_timeout, self.broker.publisher()).await
        {
            self.sender.end_outage(last_failure);
        }
    }
}
