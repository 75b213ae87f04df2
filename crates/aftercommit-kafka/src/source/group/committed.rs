//! What the broker remembers of a group, asked over a connection of its own: that of a member may be of no use any more.

use std::sync::mpsc;
use std::thread;
use std::time::Duration;

use rdkafka::consumer::{BaseConsumer, Consumer as _};
use rdkafka::error::KafkaResult;
use rdkafka::{Offset, TopicPartitionList};

use super::commits::News;
use super::membership::Terms;
use crate::client::{Watch, base};
use crate::error::reason;
use crate::source::topics::{Partition, Topics};

/// Asks for the group's places, and takes those positions for committed that they have reached. Answers whether that are
/// all. Blocks, so long at most.
///
/// # Errors
/// Why there was no answer.
pub(super) fn remembered(terms: &Terms, news: &News, within: Duration) -> Result<bool, String> {
    let (reply, answer) = mpsc::sync_channel(1);
    let partitions: Vec<_> = news.iter().map(|(assigned, _)| assigned.partition()).collect();
    let asking = terms.clone();
    let ask = move || {
        // Whoever asked may have given up.
        let answered = |places| drop(reply.send(places));
        if let Err(error) = ask(&asking, &partitions, within, answered) {
            tracing::debug!(error = %reason(&error), "no client to ask for the group's place");
        }
    };
    // A client that reaches nobody may take longer to end than there is time.
    let asker = thread::Builder::new().name(format!("kafka {} ask", terms.topics.own()));
    asker.spawn(ask).map_err(|error| error.to_string())?;
    let places = answer.recv_timeout(within).map_err(|error| error.to_string())?;
    let places = places.map_err(|error| reason(&error))?;
    Ok(note(&terms.topics, news, &places))
}

fn ask(
    terms: &Terms,
    partitions: &[Partition],
    within: Duration,
    answered: impl FnOnce(KafkaResult<TopicPartitionList>),
) -> KafkaResult<()> {
    let client: BaseConsumer<Watch> = base(&terms.config)
        .set("group.id", &terms.group)
        .set("enable.auto.commit", "false")
        .create_with_context(Watch::default())?;
    answered(client.committed_offsets(terms.topics.list(partitions), within));
    Ok(())
}

fn note(topics: &Topics, news: &News, places: &TopicPartitionList) -> bool {
    let mut all = true;
    // An answer that came after all may have said more.
    for (assigned, position) in news.iter().filter(|(assigned, position)| assigned.committed() < *position) {
        let partition = assigned.partition();
        let place =
            places.find_partition(topics.name(partition), partition.number).map(|place| place.offset());
        match place {
            Some(Offset::Offset(place)) if place >= *position => assigned.set_committed(*position),
            _ => all = false,
        }
    }
    all
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use super::*;
    use crate::source::partition::assignment::Assigned;

    const TOPIC: &str = "orders";

    fn topics() -> Topics {
        Topics::new(TOPIC, Vec::new())
    }

    fn news(positions: &[(i32, i64)]) -> News {
        let assigned = |number| Arc::new(Assigned::new(Partition::own(number)));
        positions.iter().map(|(number, position)| (assigned(*number), *position)).collect()
    }

    fn places(offsets: &[(i32, Offset)]) -> TopicPartitionList {
        let mut places = TopicPartitionList::new();
        for (number, offset) in offsets {
            places.add_partition_offset(TOPIC, *number, *offset).unwrap();
        }
        places
    }

    #[test]
    fn positions_that_the_group_has_reached_are_committed_and_no_others() {
        let news = news(&[(0, 5), (1, 7), (2, 3), (3, 1)]);
        let places = places(&[(0, Offset::Offset(5)), (1, Offset::Offset(6)), (2, Offset::Invalid)]);
        assert!(!note(&topics(), &news, &places));
        let committed: Vec<_> = news.iter().map(|(assigned, _)| assigned.committed()).collect();
        assert_eq!(committed, [5, i64::MIN, i64::MIN, i64::MIN]);
    }

    #[test]
    fn a_group_that_is_at_or_behind_all_positions_remembers_all() {
        let news = news(&[(0, 5), (1, 7)]);
        assert!(note(&topics(), &news, &places(&[(0, Offset::Offset(5)), (1, Offset::Offset(9))])));
        let committed: Vec<_> = news.iter().map(|(assigned, _)| assigned.committed()).collect();
        assert_eq!(committed, [5, 7], "what lies behind is not this member's");
    }

    #[test]
    fn what_was_answered_meanwhile_stays() {
        let news = news(&[(0, 5)]);
        news[0].0.set_committed(8);
        assert!(note(&topics(), &news, &places(&[(0, Offset::Invalid)])));
        assert_eq!(news[0].0.committed(), 8);
    }
}
