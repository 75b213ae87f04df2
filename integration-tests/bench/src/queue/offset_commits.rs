//! Counts offset commits in the broker's offsets topic, in the same way for both sides.

use std::time::{Duration, Instant};

use rdkafka::consumer::{BaseConsumer, Consumer as _};
use rdkafka::error::KafkaError;
use rdkafka::message::Message as _;
use rdkafka::{Offset, TopicPartitionList};

use crate::error::{Error, Result};

const OFFSETS: &str = "__consumer_offsets";

/// How long a broker may take to respond.
pub(super) const TIMEOUT: Duration = Duration::from_secs(10);

/// An offset in the group's partition of `__consumer_offsets`.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Mark(i64);

impl Mark {
    /// The current end offset.
    pub(super) fn now(inspector: &BaseConsumer, group: &str) -> Result<Self> {
        // A broker that never had a group has no such topic yet.
        let Some(partition) = partition(inspector, group)? else { return Ok(Self(0)) };
        end_offset(inspector, OFFSETS, partition).map(Self)
    }

    /// The number of commits since this mark. There is one record per commit, since the topics have one partition.
    pub(super) fn commits_since(self, inspector: &BaseConsumer, group: &str) -> Result<u32> {
        let partition =
            partition(inspector, group)?.ok_or_else(|| Error::new("no offsets were committed"))?;
        let mut from = TopicPartitionList::new();
        from.add_partition_offset(OFFSETS, partition, Offset::Offset(self.0))?;
        inspector.assign(&from)?;
        let mut commits = 0;
        loop {
            match inspector.poll(TIMEOUT) {
                Some(Ok(record)) => {
                    let is_commit = record.payload().is_some() && is_commit_of(group, record.key());
                    commits += u32::from(is_commit);
                }
                Some(Err(KafkaError::PartitionEOF(_))) => break,
                Some(Err(error)) => return Err(error.into()),
                None => return Err(Error::new(format!("timed out reading {OFFSETS}"))),
            }
        }
        inspector.unassign()?;
        if commits == 0 {
            return Err(Error::new(format!("found no commit of {group} in {OFFSETS}")));
        }
        Ok(commits)
    }
}

/// Blocks until the partition has a leader, which a new topic does not have at once.
pub(super) fn end_offset(inspector: &BaseConsumer, topic: &str, partition: i32) -> Result<i64> {
    let deadline = Instant::now() + TIMEOUT;
    loop {
        match inspector.fetch_watermarks(topic, partition, TIMEOUT) {
            Ok((_, end)) => return Ok(end),
            Err(error) if Instant::now() > deadline => return Err(error.into()),
            Err(_) => std::thread::sleep(Duration::from_millis(20)),
        }
    }
}

fn partition(inspector: &BaseConsumer, group: &str) -> Result<Option<i32>> {
    let metadata = inspector.fetch_metadata(Some(OFFSETS), TIMEOUT)?;
    let partitions = metadata.topics().first().map_or(0, |topic| topic.partitions().len());
    Ok(group_partition(group, i32::try_from(partitions)?))
}

/// The partition that the broker assigns to a group.
fn group_partition(group: &str, partitions: i32) -> Option<i32> {
    hash(group).checked_abs().unwrap_or(0).checked_rem(partitions)
}

/// Java's `String.hashCode`, for ASCII names.
fn hash(text: &str) -> i32 {
    text.bytes().fold(0, |hash: i32, byte| hash.wrapping_mul(31).wrapping_add(i32::from(byte)))
}

/// Whether a record's key is an offset commit of the group: version 0 or 1, then group, topic and partition.
fn is_commit_of(group: &str, key: Option<&[u8]>) -> bool {
    let Some([0, 0 | 1, high, low, rest @ ..]) = key else { return false };
    let length = usize::from(u16::from_be_bytes([*high, *low]));
    rest.get(..length) == Some(group.as_bytes())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn group_partition_matches_the_broker_hash() {
        assert_eq!((hash("hello"), group_partition("hello", 4)), (99_162_322, Some(2)));
        // A negative hash uses its absolute value, not its lower bits.
        assert_eq!((hash("orders.bench"), group_partition("orders.bench", 4)), (-380_345_881, Some(1)));
        // `i32::MIN` has no absolute value.
        assert_eq!(
            (hash("polygenelubricants"), group_partition("polygenelubricants", 7)),
            (i32::MIN, Some(0))
        );
        assert_eq!(group_partition("hello", 0), None);
    }

    #[test]
    fn is_commit_of_rejects_other_records_and_groups() {
        assert!(is_commit_of("g", Some(b"\0\x01\0\x01g\0\x01t\0\0\0\0")));
        assert!(!is_commit_of("h", Some(b"\0\x01\0\x01g\0\x01t\0\0\0\0")));
        // A group metadata record.
        assert!(!is_commit_of("g", Some(b"\0\x02\0\x01g")));
        assert!(!is_commit_of("g", None));
    }
}
