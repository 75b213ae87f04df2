//! Reads a group's records from `__consumer_offsets`, to diagnose a committed offset that decreased.

mod written;

use std::collections::BTreeSet;
use std::fmt;
use std::time::{Duration, Instant};

use rdkafka::consumer::{BaseConsumer, Consumer};
use rdkafka::message::BorrowedMessage;
use rdkafka::{ClientConfig, Message, Offset, TopicPartitionList};

use written::Key;

const TOPIC: &str = "__consumer_offsets";
/// As configured on the test nodes.
const PARTITIONS: i32 = 4;
const PATIENCE: Duration = Duration::from_secs(30);
/// The maximum number of records to print.
const MAX_RECORDS: usize = 40;

/// A record of the group's membership or of its offset in the partition.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Record {
    /// The record's own offset.
    at: i64,
    /// Milliseconds since the Unix epoch.
    time: i64,
    entry: Entry,
}

#[derive(Debug, PartialEq, Eq)]
enum Entry {
    /// The offset and its metadata.
    Commit(i64, String),
    /// The generation and its members. A star marks the partition's owner.
    Generation(i32, Vec<String>),
    /// A tombstone for the offset or the group.
    Deleted,
    /// A record of an unknown version.
    Unreadable,
}

impl fmt::Display for Record {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.entry {
            Entry::Commit(offset, note) if note.is_empty() => write!(f, "{offset}")?,
            Entry::Commit(offset, note) => write!(f, "{offset} '{note:.80}'")?,
            Entry::Generation(number, members) => write!(f, "generation {number} [{}]", members.join(" "))?,
            Entry::Deleted => write!(f, "forgotten")?,
            Entry::Unreadable => write!(f, "unreadable")?,
        }
        write!(f, " (record {} at {} ms)", self.at, self.time)
    }
}

/// Summarises the history of an offset that decreased from `from`. Shortly afterwards, each cause has its own pattern:
///
/// - a stale response: the last commit is at least `from`, and none decreased;
/// - a truncated log: `from` is missing;
/// - one late commit: `from`, a lower one, then at least `from`;
/// - a new owner that started too low: `from`, then lower ones that increase.
///
/// Decreases and steps that reach `from` are therefore printed, and other commits only counted.
pub(super) fn summary(records: &[Record], from: i64) -> String {
    let offset = |(index, record): (usize, &Record)| match record.entry {
        Entry::Commit(offset, _) => Some((index, offset)),
        _ => None,
    };
    let commits: Vec<_> = records.iter().enumerate().filter_map(offset).collect();
    let ends = commits.first().into_iter().chain(commits.last()).map(|(index, _)| *index);
    let mut shown: BTreeSet<usize> = ends.collect();
    for step in commits.windows(2) {
        let [(before, low), (after, high)] = step else { continue };
        if high < low || (*low < from && from <= *high) {
            shown.extend([*before, *after]);
        }
    }
    let mut parts = Vec::new();
    let mut skipped = 0;
    for (index, record) in records.iter().enumerate() {
        if matches!(record.entry, Entry::Commit(..)) && !shown.contains(&index) {
            skipped += 1;
            continue;
        }
        if skipped > 0 {
            parts.push(format!("{skipped} between"));
            skipped = 0;
        }
        parts.push(record.to_string());
    }
    parts.split_off(parts.len().saturating_sub(MAX_RECORDS)).join(", ")
}

/// Reads all retained records of the group and of its offset in this partition. Blocks.
pub(super) fn read(bootstrap: &str, group: &str, topic: &str, partition: i32) -> Result<Vec<Record>, String> {
    let consumer: BaseConsumer = ClientConfig::new()
        .set("bootstrap.servers", bootstrap)
        .set("group.id", "soak.commits")
        .set("enable.auto.commit", "false")
        .create()
        .map_err(|error| error.to_string())?;
    let mut records = Vec::new();
    for number in 0..PARTITIONS {
        let (first, end) =
            consumer.fetch_watermarks(TOPIC, number, PATIENCE).map_err(|error| error.to_string())?;
        let mut list = TopicPartitionList::new();
        list.add_partition_offset(TOPIC, number, Offset::Offset(first)).map_err(|error| error.to_string())?;
        consumer.assign(&list).map_err(|error| error.to_string())?;
        let until = Instant::now() + PATIENCE;
        let mut next = first;
        while next < end {
            if Instant::now() > until {
                return Err(format!("partition {number} of {TOPIC} was read up to {next} of {end}"));
            }
            let Some(message) = consumer.poll(Duration::from_millis(200)) else { continue };
            let message = message.map_err(|error| error.to_string())?;
            next = message.offset() + 1;
            let entry = entry(&message, group, topic, partition);
            let time = message.timestamp().to_millis().unwrap_or_default();
            records.extend(entry.map(|entry| Record { at: message.offset(), time, entry }));
        }
    }
    Ok(records)
}

/// `None` for a record of another group or partition.
fn entry(message: &BorrowedMessage<'_>, group: &str, topic: &str, partition: i32) -> Option<Entry> {
    let key = written::key(message.key()?)?;
    if key != Key::Group(group) && key != Key::Commit(group, topic, partition) {
        return None;
    }
    let Some(value) = message.payload() else { return Some(Entry::Deleted) };
    let entry = match key {
        Key::Commit(..) => written::commit(value).map(|(at, note)| Entry::Commit(at, note.to_owned())),
        Key::Group(_) => written::generation(value).map(|(number, members)| {
            let star = |has| if has { "*" } else { "" };
            let member = |member: &written::Member<'_>| {
                format!("{}{}", short(member.id), star(member.has(topic, partition)))
            };
            Entry::Generation(number, members.iter().map(member).collect())
        }),
    };
    Some(entry.unwrap_or(Entry::Unreadable))
}

/// The name and the first part of the UUID behind it.
fn short(member: &str) -> &str {
    member.rsplitn(5, '-').last().unwrap_or(member)
}

#[cfg(test)]
mod tests {
    use rdkafka::consumer::CommitMode;
    use xtask::services::kafka::{Node, NodeOptions};

    use super::*;

    /// The abridged summary of these commits, for an offset that decreased from 120 to 90.
    fn shown(offsets: &[i64]) -> String {
        let commit =
            |(at, offset): (i64, &i64)| Record { at, time: 0, entry: Entry::Commit(*offset, String::new()) };
        let records: Vec<_> = (0..).zip(offsets).map(commit).collect();
        let summary = summary(&records, 120);
        summary.split(", ").map(|part| part.split(" (").next().unwrap()).collect::<Vec<_>>().join(", ")
    }

    #[test]
    fn causes_are_told_apart() {
        let stale_response = shown(&[70, 80, 90, 110, 120, 125, 130]);
        assert_eq!(stale_response, "70, 2 between, 110, 120, 1 between, 130");
        let end_lost = shown(&[70, 80, 90, 121, 125, 130]);
        assert_eq!(end_lost, "70, 1 between, 90, 121, 1 between, 130");
        let late_commit = shown(&[70, 80, 90, 110, 120, 90, 125, 130]);
        assert_eq!(late_commit, "70, 2 between, 110, 120, 90, 125, 130");
        let began_too_low = shown(&[70, 80, 90, 110, 120, 90, 95, 100, 115, 125, 130]);
        assert_eq!(began_too_low, "70, 2 between, 110, 120, 90, 2 between, 115, 125, 130");
    }

    #[test]
    fn other_records_are_told_where_they_stand() {
        let entries = [
            Entry::Commit(7, "note".to_owned()),
            Entry::Commit(8, String::new()),
            Entry::Generation(3, vec!["a-1*".to_owned(), "b-2".to_owned()]),
            Entry::Unreadable,
            Entry::Commit(9, String::new()),
            Entry::Deleted,
        ];
        let record = |(at, entry)| Record { at, time: 5, entry };
        let records: Vec<_> = (0..).zip(entries).map(record).collect();
        let text = "7 'note' (record 0 at 5 ms), 1 between, generation 3 [a-1* b-2] (record 2 at 5 ms), \
                    unreadable (record 3 at 5 ms), 9 (record 4 at 5 ms), forgotten (record 5 at 5 ms)";
        assert_eq!(summary(&records, 100), text);
    }

    #[test]
    fn what_a_broker_wrote_is_read_back() {
        let node = Node::start(NodeOptions::default()).unwrap();
        let operator = node.operator().unwrap();
        operator.create_topic("orders", 2, &[]).unwrap();
        let consumer: BaseConsumer = ClientConfig::new()
            .set("bootstrap.servers", node.bootstrap())
            .set("group.id", "billing")
            .set("client.id", "till")
            .set("enable.auto.commit", "false")
            .create()
            .unwrap();
        consumer.subscribe(&["orders"]).unwrap();
        let until = Instant::now() + crate::until::PATIENCE;
        while consumer.assignment().unwrap().count() < 2 {
            assert!(Instant::now() < until, "no partitions");
            assert!(consumer.poll(Duration::from_millis(100)).is_none_or(|message| message.is_err()));
        }
        let note = "settled ".repeat(20);
        let mut offsets = TopicPartitionList::new();
        offsets.add_partition("orders", 0).set_offset(Offset::Offset(3)).unwrap();
        offsets.add_partition("orders", 1).set_offset(Offset::Offset(7)).unwrap();
        offsets.find_partition("orders", 1).unwrap().set_metadata(&note);
        consumer.commit(&offsets, CommitMode::Sync).unwrap();

        assert_eq!(operator.committed_stable("billing", "orders").unwrap(), [(0, 3), (1, 7)].into());
        let records = read(&node.bootstrap(), "billing", "orders", 1).unwrap();
        let entries: Vec<_> = records.into_iter().map(|record| record.entry).collect();
        let [Entry::Generation(0, empty), Entry::Generation(1, members), commit] = &entries[..] else {
            panic!("{entries:?}")
        };
        assert!(empty.is_empty(), "{empty:?}");
        let [member] = &members[..] else { panic!("{members:?}") };
        assert!(member.starts_with("till-") && member.ends_with('*') && member.len() == 14, "{member}");
        assert_eq!(*commit, Entry::Commit(7, note));
    }
}
