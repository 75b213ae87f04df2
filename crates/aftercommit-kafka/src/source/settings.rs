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
        .set("queued.max.messages.kbytes", (config.fetch_buffer / 1024).max(1).to_string())
        .set("fetch.wait.max.ms", "500")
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
    client_config
}
