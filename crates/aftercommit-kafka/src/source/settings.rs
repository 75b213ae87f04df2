use std::time::Duration;

use rdkafka::ClientConfig;

use super::topics::Topics;
use crate::client;
use crate::config::{Assignor, Config};

/// What a source consumes and as which group: everything needed to rejoin.
#[derive(Clone, Debug)]
pub(crate) struct SourceSettings {
    pub(crate) config: Config,
    pub(crate) topics: Topics,
    pub(crate) group: String,
    pub(crate) prefetch: u16,
    pub(crate) memory_budget: Option<usize>,
}

pub(super) fn client_config(config: &Config, group: &str) -> ClientConfig {
    let mut client_config = client::base(config);
    let millis = |duration: Duration| duration.as_millis().to_string();
    client_config
        .set("group.id", group)
        .set("enable.auto.commit", "false")
        .set("enable.auto.offset.store", "false")
        .set("isolation.level", "read_committed")
        .set("session.timeout.ms", millis(config.session_timeout))
        .set("heartbeat.interval.ms", millis(config.session_timeout / 4))
        .set("max.poll.interval.ms", millis(config.max_poll_interval))
        // The client applies these limits to each partition, so they are small: the read-ahead is kept in `fetch::queues`.
        // A queue must hold several fetches: once it is full, the partition waits for a fetch of the others, which may be idle.
        .set("queued.max.messages.kbytes", "2048")
        .set("queued.min.messages", "10000")
        .set("max.partition.fetch.bytes", "262144")
        .set("fetch.queue.backoff.ms", "10")
        // A resumed partition waits for the pending fetch of the others.
        .set("fetch.wait.max.ms", "100")
        .set("fetch.error.backoff.ms", "100")
        // Topics are checked before they are read. For this long, the client assumes that a missing one is still being
        // created.
        .set("topic.metadata.propagation.max.ms", "1000")
        .set(client::STATISTICS.0, client::STATISTICS.1)
        .set(
            "partition.assignment.strategy",
            match config.assignor {
                Assignor::CooperativeSticky => "cooperative-sticky",
                Assignor::Range => "range",
            },
        )
        // `Start::Latest` is resolved at assignment: as a reset policy it would skip records that still exist.
        .set("auto.offset.reset", "earliest")
        .set("check.crcs", "true");
    if let Some(instance) = &config.instance {
        client_config.set("group.instance.id", instance);
    }
    config.properties.apply(&mut client_config);
    client_config
}
