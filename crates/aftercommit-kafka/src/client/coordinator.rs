//! Requests to a group's coordinator from clients that are not members of the group.

use std::thread;
use std::time::{Duration, Instant};

use rdkafka::TopicPartitionList;
use rdkafka::consumer::{BaseConsumer, Consumer as _};
use rdkafka::error::KafkaResult;

use super::context::ClientEvents;
use crate::error::{Kind, code, kind};

const BACKOFF: Duration = Duration::from_millis(100);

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
