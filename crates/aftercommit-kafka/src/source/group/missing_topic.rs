//! Notices that a missing source topic exists again. The client does not report that, and a member may be assigned no partition.

use std::time::{Duration, Instant};

use parking_lot::Mutex;
use rdkafka::consumer::{BaseConsumer, Consumer as _, ConsumerContext};

use crate::source::health::{Aspect, SourceHealth};

/// The first check waits as long, so that the group has revoked the old topic's partitions.
const INTERVAL: Duration = Duration::from_secs(5);

/// When the next check is due, while the topic is missing.
#[derive(Debug, Default)]
pub(super) struct MissingTopic(Mutex<Option<Instant>>);

impl MissingTopic {
    /// For the commit thread. Blocks for one round trip if a check is due.
    pub(super) fn check(
        &self,
        client: &BaseConsumer<impl ConsumerContext>,
        topic: &str,
        health: &SourceHealth,
        timeout: Duration,
    ) {
        let mut due = self.0.lock();
        let now = Instant::now();
        *due = health.reason(Aspect::Topic).map(|_| due.unwrap_or(now + INTERVAL));
        if due.take_if(|due| *due <= now).is_some()
            && let Ok(metadata) = client.fetch_metadata(Some(topic), timeout)
            && metadata.topics().iter().any(|topic| !topic.partitions().is_empty())
        {
            health.set_up(Aspect::Topic);
        }
    }
}
