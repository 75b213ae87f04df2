//! Offset commits, counted where the broker itself keeps them: the same for whoever commits.

use std::time::{Duration, Instant};

use rdkafka::consumer::{BaseConsumer, Consumer as _};
use rdkafka::error::KafkaError;
use rdkafka::message::Message as _;
use rdkafka::{Offset, TopicPartitionList};

use crate::error::{Error, Result};

const OFFSETS: &str = "__consumer_offsets";

/// How long a broker may take to answer.
pub(super) const TIMEOUT: Duration = Duration::from_secs(10);

/// A position in the broker's own topic of offsets, on the partition of one group.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Mark(i64);

impl Mark {
    /// Where it ends now.
    pub(super) fn now(looker: &BaseConsumer, group: &str) -> Result<Self> {
        // A broker that never had a group has no such topic yet.
        let Some(partition) = partition(looker, group)? else { return Ok(Self(0)) };
        end_offset(looker, OFFSETS, partition).map(Self)
    }

    /// How often the group committed since then: a record for each commit and partition, of which the
    /// topics here have one.
    pub(super) fn commits_since(self, looker: &BaseConsumer, group: &str) -> Result<u32> {
        let partition = partition(looker, group)?.ok_or_else(|| Error::new("nobody ever committed"))?;
        let mut from = TopicPartitionList::new();
        from.add_partition_offset(OFFSETS, partition, Offset::Offset(self.0))?;
        looker.assign(&from)?;
        let mut commits = 0;
        loop {
            match looker.poll(TIMEOUT) {
                Some(Ok(record)) => {
                    let is_commit = record.payload().is_some() && is_commit_of(group, record.key());
                    commits += u32::from(is_commit);
                }
                Some(Err(KafkaError::PartitionEOF(_))) => break,
                Some(Err(error)) => return Err(error.into()),
                None => return Err(Error::new(format!("{OFFSETS} does not answer"))),
            }
        }
        looker.unassign()?;
        if commits == 0 {
            return Err(Error::new(format!("no commit of {group} is in {OFFSETS}")));
        }
        Ok(commits)
    }
}

/// Blocks until the partition has a leader, which a new topic does not have at once.
pub(super) fn end_offset(looker: &BaseConsumer, topic: &str, partition: i32) -> Result<i64> {
    let deadline = Instant::now() + TIMEOUT;
    loop {
        match looker.fetch_watermarks(topic, partition, TIMEOUT) {
            Ok((_, end)) => return Ok(end),
            Err(error) if Instant::now() > deadline => return Err(error.into()),
            Err(_) => std::thread::sleep(Duration::from_millis(20)),
        }
    }
}

fn partition(looker: &BaseConsumer, group: &str) -> Result<Option<i32>> {
    let metadata = looker.fetch_metadata(Some(OFFSETS), TIMEOUT)?;
    let partitions = metadata.topics().first().map_or(0, |topic| topic.partitions().len());
    Ok(home(group, i32::try_from(partitions)?))
}

/// The partition of a group, as the broker finds it.
fn home(group: &str, partitions: i32) -> Option<i32> {
    hash(group).checked_abs().unwrap_or(0).checked_rem(partitions)
}

/// As Java's strings, by which the broker spreads groups over partitions. Names here are ASCII.
fn hash(text: &str) -> i32 {
    text.bytes().fold(0, |hash: i32, byte| hash.wrapping_mul(31).wrapping_add(i32::from(byte)))
}

/// Whether a record's key is a committed offset of the group: versions 0 and 1, the group, and then
/// topic and partition.
fn is_commit_of(group: &str, key: Option<&[u8]>) -> bool {
    let Some([0, 0 | 1, high, low, rest @ ..]) = key else { return false };
    let length = usize::from(u16::from_be_bytes([*high, *low]));
    rest.get(..length) == Some(group.as_bytes())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_group_lives_where_the_broker_puts_it() {
        assert_eq!((hash("hello"), home("hello", 4)), (99_162_322, Some(2)));
        // Negative: its amount counts, not its lower bits.
        assert_eq!((hash("orders.bench"), home("orders.bench", 4)), (-380_345_881, Some(1)));
        // The one without an amount.
        assert_eq!((hash("polygenelubricants"), home("polygenelubricants", 7)), (i32::MIN, Some(0)));
        assert_eq!(home("hello", 0), None);
    }

    #[test]
    fn commits_are_told_from_other_records_and_groups() {
        assert!(is_commit_of("g", Some(b"\0\x01\0\x01g\0\x01t\0\0\0\0")));
        assert!(!is_commit_of("h", Some(b"\0\x01\0\x01g\0\x01t\0\0\0\0")));
        // Of the group itself, with its members.
        assert!(!is_commit_of("g", Some(b"\0\x02\0\x01g")));
        assert!(!is_commit_of("g", None));
    }
}
