//! Keeps health down while the subscription has entries that the client library cannot read.
//!
//! They stay at the broker, because a dead letter would lack the data needed to decode them. Version 6.9.1 expects Snappy's
//! framed format, which Apache's clients do not write, and decompresses each chunk although producers compress the whole
//! message.

use std::convert::Infallible;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::Notify;
use tokio::time::sleep;

use super::health::SourceHealth;
use super::spec::SubscriptionSpec;
use crate::topology;

/// How often the broker is asked whether the entries are gone.
const POLL: Duration = Duration::from_secs(3);

/// The unreadable entries of one partition, across reconnects.
#[derive(Debug, Default)]
pub(super) struct Unreadable {
    /// The cause of the newest one, until the watcher takes it.
    cause: Mutex<Option<String>>,
    reported: Notify,
}

impl Unreadable {
    pub(super) fn report(&self, cause: String) {
        *self.cause.lock() = Some(cause);
        self.reported.notify_one();
    }

    /// Sets health down for each report, and up again when the entries are acknowledged or skipped.
    pub(super) async fn watch(&self, spec: &SubscriptionSpec, health: &SourceHealth) -> Infallible {
        loop {
            self.reported.notified().await;
            // A non-persistent topic keeps no entry, so the session's error log is all there is to report.
            if spec.topic.is_persistent() {
                self.until_gone(spec, health).await;
            }
            health.set_unreadable(&spec.topic, None);
        }
    }

    /// The library's error does not identify the entry, but it lies before the read position at the time of the report.
    async fn until_gone(&self, spec: &SubscriptionSpec, health: &SourceHealth) {
        let SubscriptionSpec { config, topic, subscription, .. } = spec;
        let mut bound = None;
        loop {
            let cause = self.cause.lock().take();
            if let Some(cause) = cause {
                health.set_unreadable(topic, Some(reason(spec, &cause)));
                bound = None;
            }
            match topology::cursor(config, topic, subscription).await {
                Ok(Some(cursor)) if cursor.has_acknowledged(*bound.get_or_insert(cursor.read)) => return,
                Ok(_) => {}
                Err(error) => tracing::debug!(%topic, %error, "failed to read the subscription's position"),
            }
            sleep(POLL).await;
        }
    }
}

fn reason(spec: &SubscriptionSpec, cause: &str) -> String {
    let SubscriptionSpec { topic, subscription, .. } = spec;
    format!(
        "{}: unreadable messages remain unacknowledged: {cause}. Publish without Snappy and end-to-end encryption, \
         and do not combine chunking with compression; consume these messages with another client, or drop the oldest with \
         `pulsar-admin topics skip -s {subscription} -n 1 {topic}`",
        topic.place()
    )
}
