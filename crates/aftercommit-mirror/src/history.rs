//! Notices that a mirror may have missed events. Each such gap pauses the consumer, and becomes a loss in the status.

use std::time::Duration;

use aftercommit::core::History;
use serde::{Deserialize, Serialize};
use time::OffsetDateTime;

use super::event::Cause;
use super::writer::Received;

pub(super) const STARTED_LATE: &str = "the mirror started after the source's first event, so the copy may lack rows until the connector takes a snapshot";
const NEW_SNAPSHOT: &str = "the connector began a snapshot after earlier events, and a snapshot removes no rows that were deleted before it";
const COMPACTED: &str = "the mirror was behind for longer than the compacted topic keeps tombstones, so it may have missed deletes";

/// What the source keeps of its history, as the broker reported it at startup.
#[derive(Clone, Copy, Default)]
pub(crate) struct Retained {
    /// Whether its first messages are gone, if the broker can tell.
    is_shortened: Option<bool>,
    /// Whether a snapshot that starts with its oldest message is complete.
    is_one_partition_with_messages: bool,
    tombstones: Option<Duration>,
}

impl Retained {
    pub(crate) fn of(history: &History) -> Self {
        let History::Log(log) = history else { return Self::default() };
        Self {
            is_shortened: log.is_shortened,
            is_one_partition_with_messages: log.partitions.len() == 1 && log.messages != Some(0),
            tombstones: log.tombstone_retention,
        }
    }

    /// Whether a new mirror has a gap, whatever its first event is.
    pub(super) fn has_gap_at_start(self) -> bool {
        self.is_shortened == Some(true) && !self.is_one_partition_with_messages
    }

    fn has_gap_before(self, first: Cause) -> bool {
        match self.is_shortened {
            Some(is_shortened) => is_shortened && first != Cause::SnapshotStart,
            None => first == Cause::Modification,
        }
    }
}

/// How far a partition has come. It is stored in [records](super::state). Times are in milliseconds since 1970.
#[derive(Clone, Default, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct Progress {
    /// Whether the mirror is new, and its first event will be in this partition.
    pub(super) awaits_first_event: bool,
    /// The number of applied events.
    pub(super) events: u64,
    /// When the original made the last of those changes, or else when its event was published.
    pub(super) changed_at: Option<i64>,
    offset: Option<u64>,
    /// Whether the copy has rows from this partition, and its last event was not from a snapshot.
    is_streaming: bool,
    /// The retention of each unread tombstone starts after this time.
    tombstones_since: Option<i64>,
    /// A gap that the status does not have yet.
    pub(super) gap: Option<String>,
}

pub(super) fn millis(time: OffsetDateTime) -> i64 {
    time.unix_timestamp() * 1000 + i64::from(time.millisecond())
}

impl Progress {
    /// Notes any message, also one of an excluded table.
    pub(super) fn pass(&mut self, received: &Received<'_>, retained: Retained, now: i64) {
        // A single offset may be a transaction's marker.
        let has_hole = self.offset.zip(received.offset).is_some_and(|(last, next)| next > last + 2);
        let since = self.tombstones_since.unwrap_or(now);
        let behind = Duration::from_millis(now.saturating_sub(since).try_into().unwrap_or(0));
        if has_hole && retained.tombstones.is_some_and(|retention| behind > retention) {
            self.gap = Some(COMPACTED.to_owned());
        }
        self.tombstones_since = Some(since).max(received.published_at);
        self.offset = received.offset;
        self.changed_at = received.event.time.or(received.published_at);
        self.events += 1;
    }

    /// Notes an event of the original. `has_rows` is whether an earlier one in this partition has written a row of it.
    pub(super) fn apply(&mut self, cause: Cause, retained: Retained, has_rows: bool) {
        let is_snapshot = matches!(cause, Cause::SnapshotStart | Cause::Snapshot);
        // Only one partition gets a snapshot's first row.
        let begins_snapshot = cause == Cause::SnapshotStart || is_snapshot && self.is_streaming;
        if std::mem::take(&mut self.awaits_first_event) && retained.has_gap_before(cause) {
            self.gap = Some(STARTED_LATE.to_owned());
        } else if begins_snapshot && has_rows {
            self.gap = Some(NEW_SNAPSHOT.to_owned());
        }
        self.is_streaming = !is_snapshot;
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use aftercommit::Message;
    use aftercommit::core::history::{Log, Partition};

    use super::Cause::{Modification, Other, Snapshot, SnapshotStart};
    use super::*;
    use crate::event::Parser;
    use aftercommit_mapping::Decoder;

    fn log(partitions: &[std::ops::Range<u128>]) -> Retained {
        let partitions = partitions.iter().map(|offsets| Partition::new("p", offsets.clone(), None));
        Retained::of(&History::Log(Log::of_offsets(partitions.collect())))
    }

    fn gap(retained: Retained, causes: &[Cause]) -> Option<String> {
        let mut progress = Progress { awaits_first_event: true, ..Progress::default() };
        for (index, cause) in causes.iter().enumerate() {
            progress.apply(*cause, retained, index > 0);
        }
        progress.gap.or_else(|| retained.has_gap_at_start().then(|| STARTED_LATE.to_owned()))
    }

    #[test]
    #[expect(clippy::single_range_in_vec_init, reason = "each range is a partition")]
    fn start_without_the_first_event_or_a_snapshot_is_a_gap() {
        let queue = Retained::of(&History::None);
        for (retained, causes, expected) in [
            (log(&[0..9]), &[SnapshotStart, Snapshot, Other, Modification][..], None),
            // Compaction leaves only a row's last event.
            (log(&[0..9]), &[Modification], None),
            (log(&[5..9]), &[SnapshotStart, Snapshot], None),
            (log(&[5..9]), &[Snapshot], Some(STARTED_LATE)),
            (log(&[5..9]), &[Other], Some(STARTED_LATE)),
            (log(&[9..9]), &[], Some(STARTED_LATE)),
            (log(&[0..9, 5..9]), &[SnapshotStart], Some(STARTED_LATE)),
            (queue, &[Other, Modification], None),
            (queue, &[Modification], Some(STARTED_LATE)),
            (queue, &[SnapshotStart, Snapshot, SnapshotStart], Some(NEW_SNAPSHOT)),
            (queue, &[Snapshot, Modification, Snapshot], Some(NEW_SNAPSHOT)),
        ] {
            assert_eq!(gap(retained, causes).as_deref(), expected, "{causes:?}");
        }
    }

    #[test]
    fn hole_is_a_gap_only_after_its_tombstones_could_expire() {
        let retained = Retained { tombstones: Some(Duration::from_millis(100)), ..Retained::default() };
        let event = Arc::new(Parser::new(Decoder::new(1)).parse(&Message::new("")).unwrap());
        // Each message has an offset, the time of its publication, and that of its delivery.
        for (messages, is_gap) in [
            ([(0, 0, 1000), (9, 1, 1100)], false),
            ([(0, 0, 1000), (9, 1, 1101)], true),
            ([(0, 1000, 1000), (2, 5000, 5000)], false),
            ([(0, 1000, 1000), (3, 5000, 5000)], true),
        ] {
            let mut progress = Progress::default();
            for (offset, published_at, now) in messages {
                let received = Received::new(Arc::clone(&event), String::new(), None);
                let received =
                    Received { offset: Some(offset), published_at: Some(published_at), ..received };
                progress.pass(&received, retained, now);
            }
            assert_eq!(progress.gap.is_some(), is_gap, "{messages:?}");
        }
    }
}
