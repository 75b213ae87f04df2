//! Requests to a group's coordinator from clients that are not members of the group.

use std::thread;
use std::time::{Duration, Instant};

use aftercommit_core::BrokerError;
use rdkafka::TopicPartitionList;
use rdkafka::consumer::{BaseConsumer, Consumer as _};
use rdkafka::error::KafkaResult;

use super::base;
use super::context::ClientEvents;
use crate::config::Config;
use crate::error::{Kind, code, config_error, kind};

const BACKOFF: Duration = Duration::from_millis(100);

/// A client that reads the group's offsets.
pub(crate) fn group_client(config: &Config, group: &str) -> Result<BaseConsumer<ClientEvents>, BrokerError> {
    let client: BaseConsumer<_> = base(config)
        .set("group.id", group)
        .set("enable.auto.commit", "false")
        .create_with_context(ClientEvents::new(config))
        .map_err(|error| config_error(&error))?;
    client.context().authenticate(|timeout| drop(client.poll(timeout)));
    Ok(client)
}

/// The group's committed offsets. Blocks for up to `timeout`.
///
/// A broker refuses the request while the coordinator moves, and briefly after a new cluster's first group appears.
/// librdkafka then looks up the coordinator again, but does not repeat the request.
pub(crate) fn committed_offsets(
    client: &BaseConsumer<ClientEvents>,
    partitions: &TopicPartitionList,
    timeout: Duration,
) -> KafkaResult<TopicPartitionList> {
    let since = Instant::now();
    let left = || timeout.saturating_sub(since.elapsed());
    loop {
        let result = client.committed_offsets(partitions.clone(), left());
        let is_unavailable = result.as_ref().err().and_then(code).map(kind) == Some(Kind::Unreachable);
        if !is_unavailable || left() <= BACKOFF {
            return result;
        }
        thread::sleep(BACKOFF);
    }
}
