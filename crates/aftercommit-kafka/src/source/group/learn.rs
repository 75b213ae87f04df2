use std::time::Duration;

use rdkafka::Offset;
use rdkafka::consumer::{BaseConsumer, Consumer as _};
use rdkafka::error::KafkaResult;

use crate::source::buffer::DeliveryBuffer;
use crate::source::group::context::Context;
use crate::source::partition::reservation::reserved;
use crate::source::topics::Topics;

/// Asks the broker where the group is in partitions that are new here, and what an earlier owner may have handed out.
/// Blocks, for a round trip. The group has given them to us, so nobody else's commits change that any more.
pub(crate) fn load(
    client: &BaseConsumer<Context>,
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
            // One that a transaction is about to commit, for example. It is asked for again.
            (Err(error), _) => loaded = Err(error),
            // Brokers keep texts as UTF-8, whatever was sent: reading it does not fail.
            (_, Offset::Offset(offset)) => {
                buffer.load(assignment, Some(offset), reserved(offset, entry.metadata()));
            }
            _ => buffer.load(assignment, None, None),
        }
    }
    loaded
}
