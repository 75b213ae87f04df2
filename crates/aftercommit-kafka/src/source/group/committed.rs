//! Reads the group's committed offsets from the broker.

use std::sync::mpsc;
use std::thread;
use std::time::Duration;

use rdkafka::consumer::{BaseConsumer, Consumer as _, ConsumerContext};
use rdkafka::error::KafkaResult;
use rdkafka::{Offset, TopicPartitionList};

use super::commits::Uncommitted;
use crate::client::coordinator::{committed_offsets, group_client};
use crate::error::reason;
use crate::source::buffer::DeliveryBuffer;
use crate::source::partition::reservation::reserved;
use crate::source::settings::SourceSettings;
use crate::source::topics::Topics;

/// Loads the committed offsets and reservations of newly assigned partitions, which no other member can change any
/// more. Blocks for one round trip.
pub(crate) fn load(
    client: &BaseConsumer<impl ConsumerContext>,
    topics: &Topics,
    buffer: &DeliveryBuffer,
    timeout: Duration,
) -> KafkaResult<()> {
    let unloaded = buffer.unloaded();
    if unloaded.is_empty() {
        return Ok(());
    }
    let partitions: Vec<_> = unloaded.iter().map(|assignment| assignment.partition()).collect();
    let offsets = client.committed_offsets(topics.list(&partitions), timeout)?;
    let mut loaded = Ok(());
    for assignment in &unloaded {
        let partition = assignment.partition();
        let Some(entry) = offsets.find_partition(topics.name(partition), partition.number) else { continue };
        match (entry.error(), entry.offset()) {
            // For example, a transaction is about to commit this offset. The next call retries.
            (Err(error), _) => loaded = Err(error),
            // Brokers store metadata as UTF-8 whatever was sent, so `metadata()` cannot panic.
            (_, Offset::Offset(offset)) => {
                buffer.load(assignment, Some(offset), reserved(offset, entry.metadata()));
            }
            _ => buffer.load(assignment, None, None),
        }
    }
    loaded
}

/// Marks the positions that the group's offsets have reached as committed, and returns whether all have. Uses a
/// separate client, because the member's may be unusable. Blocks for up to `timeout`.
pub(super) fn verify(
    settings: &SourceSettings,
    uncommitted: &Uncommitted,
    timeout: Duration,
) -> Result<bool, String> {
    let (reply, response) = mpsc::sync_channel(1);
    let partitions: Vec<_> = uncommitted.iter().map(|(assignment, _)| assignment.partition()).collect();
    let owned = settings.clone();
    let fetch = move || match group_client(&owned.config, &owned.group) {
        Ok(client) => {
            let offsets = committed_offsets(&client, &owned.topics.list(&partitions), timeout);
            // The caller may have timed out.
            drop(reply.send(offsets));
        }
        Err(error) => tracing::debug!(%error, "failed to create a client to verify the committed offsets"),
    };
    // Dropping a client that reaches no broker can take longer than the timeout.
    let builder = thread::Builder::new().name(format!("kafka {} verify", settings.topics.source()));
    builder.spawn(fetch).map_err(|error| error.to_string())?;
    let offsets = response.recv_timeout(timeout).map_err(|error| error.to_string())?;
    let offsets = offsets.map_err(|error| reason(&error))?;
    Ok(apply(&settings.topics, uncommitted, &offsets))
}

fn apply(topics: &Topics, uncommitted: &Uncommitted, offsets: &TopicPartitionList) -> bool {
    let mut all = true;
    // A late commit response may have confirmed some positions meanwhile.
    for (assignment, position) in
        uncommitted.iter().filter(|(assignment, position)| assignment.committed() < *position)
    {
        let partition = assignment.partition();
        let entry =
            offsets.find_partition(topics.name(partition), partition.number).map(|entry| entry.offset());
        match entry {
            Some(Offset::Offset(entry)) if entry >= *position => assignment.set_committed(*position),
            _ => all = false,
        }
    }
    all
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use super::*;
    use crate::source::partition::assignment::Assignment;
    use crate::source::topics::Partition;

    const TOPIC: &str = "orders";

    fn topics() -> Topics {
        Topics::new(TOPIC, Vec::new())
    }

    fn uncommitted(positions: &[(i32, i64)]) -> Uncommitted {
        let assignment = |number| Arc::new(Assignment::new(Partition::source(number)));
        positions.iter().map(|(number, position)| (assignment(*number), *position)).collect()
    }

    fn offsets(entries: &[(i32, Offset)]) -> TopicPartitionList {
        let mut offsets = TopicPartitionList::new();
        for (number, offset) in entries {
            offsets.add_partition_offset(TOPIC, *number, *offset).unwrap();
        }
        offsets
    }

    #[test]
    fn only_positions_that_the_group_has_reached_count_as_committed() {
        let uncommitted = uncommitted(&[(0, 5), (1, 7), (2, 3), (3, 1)]);
        let offsets = offsets(&[(0, Offset::Offset(5)), (1, Offset::Offset(6)), (2, Offset::Invalid)]);
        assert!(!apply(&topics(), &uncommitted, &offsets));
        let committed: Vec<_> = uncommitted.iter().map(|(assignment, _)| assignment.committed()).collect();
        assert_eq!(committed, [5, i64::MIN, i64::MIN, i64::MIN]);
    }

    #[test]
    fn group_offsets_at_or_past_all_positions_confirm_all() {
        let uncommitted = uncommitted(&[(0, 5), (1, 7)]);
        assert!(apply(&topics(), &uncommitted, &offsets(&[(0, Offset::Offset(5)), (1, Offset::Offset(9))])));
        let committed: Vec<_> = uncommitted.iter().map(|(assignment, _)| assignment.committed()).collect();
        assert_eq!(committed, [5, 7], "later offsets belong to another member");
    }

    #[test]
    fn commit_confirmed_concurrently_is_kept() {
        let uncommitted = uncommitted(&[(0, 5)]);
        uncommitted[0].0.set_committed(8);
        assert!(apply(&topics(), &uncommitted, &offsets(&[(0, Offset::Invalid)])));
        assert_eq!(uncommitted[0].0.committed(), 8);
    }
}
