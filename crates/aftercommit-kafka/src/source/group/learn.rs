use std::time::Duration;

use rdkafka::Offset;
use rdkafka::consumer::{BaseConsumer, Consumer as _};
use rdkafka::error::KafkaResult;

use crate::source::buffer::Shelf;
use crate::source::group::context::Context;
use crate::source::partition::reservation::reserved;
use crate::source::topics::Topics;

/// Asks the broker where the group is in partitions that are new here, and what an earlier owner may have handed out.
/// Blocks, for a round trip. The group has given them to us, so nobody else's commits change that any more.
pub(crate) fn learn(
    client: &BaseConsumer<Context>,
    topics: &Topics,
    shelf: &Shelf,
    within: Duration,
) -> KafkaResult<()> {
    let unlearnt = shelf.unlearnt();
    if unlearnt.is_empty() {
        return Ok(());
    }
    let partitions: Vec<_> = unlearnt.iter().map(|assigned| assigned.partition()).collect();
    let places = client.committed_offsets(topics.list(&partitions), within)?;
    let mut learnt = Ok(());
    for assigned in &unlearnt {
        let partition = assigned.partition();
        let Some(place) = places.find_partition(topics.name(partition), partition.number) else { continue };
        match (place.error(), place.offset()) {
            // One that a transaction is about to commit, for example. It is asked for again.
            (Err(error), _) => learnt = Err(error),
            // Brokers keep texts as UTF-8, whatever was sent: reading it does not fail.
            (_, Offset::Offset(offset)) => {
                shelf.learn(assigned, Some(offset), reserved(offset, place.metadata()));
            }
            _ => shelf.learn(assigned, None, None),
        }
    }
    learnt
}
