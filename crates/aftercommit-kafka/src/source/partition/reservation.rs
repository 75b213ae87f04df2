//! Tracks which records of a partition are certain to be first deliveries.
//!
//! Consumer groups store a metadata string with each committed offset. This crate stores a reservation: how many
//! offsets from there on may have been delivered. A record is delivered only below a reservation that the broker has
//! confirmed, so after a crash the next owner knows that all records beyond it are new.
//!
//! Offset commits keep the reservation ahead of the deliveries, so only the first record of an assignment waits for it.
//! A graceful handover shrinks it to the deliveries still in flight: a message that a surviving process released cannot
//! have caused a crash.
//!
//! The metadata is `aftercommit out=37`: no record at or beyond the committed offset plus 37 was ever delivered. A group that
//! started at the end of its topic appends the partition count at that time, as in `aftercommit out=37 partitions=6`.

use aftercommit_core::Redelivered;

/// The start of the offset metadata. The format is released and must not change.
const PREFIX: &str = "aftercommit out=";

/// Follows the distance in groups that started at the end of their topic.
const PARTITIONS: &str = " partitions=";

/// Without a minimum, a small prefetch would need one commit per message.
const MIN_DISTANCE: i64 = 16;

/// The reservation of one partition assignment.
#[derive(Debug)]
pub(crate) struct Reservation {
    /// An earlier owner may have delivered offsets below this. `None` until it is loaded from the broker.
    previous: Option<i64>,
    /// Offsets below this may be delivered now.
    granted: i64,
    /// How far ahead to reserve.
    distance: i64,
    min_distance: i64,
    /// The next offset at the time of the last request.
    requested: Option<i64>,
    /// Whether a record has had to wait since the last request.
    waited: bool,
    /// The final reservation, once deliveries have stopped.
    end: Option<i64>,
}

impl Reservation {
    /// A burst of `prefetch` records after an idle period is delivered without waiting.
    pub(crate) fn new(prefetch: usize) -> Self {
        let min_distance = i64::try_from(prefetch).unwrap_or(i64::MAX / 4).clamp(MIN_DISTANCE, i64::MAX / 4);
        Self {
            previous: None,
            granted: i64::MIN,
            distance: min_distance,
            min_distance,
            requested: None,
            waited: false,
            end: None,
        }
    }

    /// The state after a rewind: everything reserved so far may have been delivered.
    pub(crate) fn rewound(&self) -> Self {
        let previous = self.previous.map(|previous| previous.max(self.granted));
        Self { previous, granted: previous.unwrap_or(i64::MIN), requested: None, end: None, ..*self }
    }

    /// Sets the reservation stored at the broker; `None` if the committed offset has none.
    pub(crate) fn load(&mut self, reserved: Option<i64>) {
        let reserved = reserved.unwrap_or(i64::MIN);
        (self.previous, self.granted) = (Some(reserved), reserved);
    }

    pub(crate) const fn is_loaded(&self) -> bool {
        self.previous.is_some()
    }

    /// The redelivery hint for an offset, or `None` if it must wait for the broker to confirm a reservation.
    pub(crate) fn redelivered(&self, offset: i64) -> Option<Redelivered> {
        let previous = self.previous.filter(|_| offset < self.granted)?;
        Some(if offset < previous { Redelivered::Unknown } else { Redelivered::No })
    }

    /// Records that a delivery had to wait.
    pub(crate) const fn wait(&mut self) {
        self.waited = true;
    }

    /// Stops deliveries. No offset from `clear` on is in flight.
    pub(crate) fn end(&mut self, clear: i64) {
        self.end = self.previous.map(|previous| previous.max(clear));
    }

    /// Whether the reservation justifies a commit: it is nearly used up, or would make the next owner suspect too many
    /// records.
    pub(crate) const fn is_due(&self, next: i64) -> bool {
        match (self.previous, self.end) {
            (None, _) => false,
            (_, Some(end)) => self.granted > end,
            (_, None) => self.granted < next.saturating_add(self.distance / 2),
        }
    }

    /// Returns what to reserve with the next commit, given the next offset to read.
    pub(crate) fn request(&mut self, next: i64) -> i64 {
        if let Some(end) = self.end {
            return end;
        }
        // Round trips vary and offsets have gaps, so the distance adapts to recent use.
        let waited = std::mem::take(&mut self.waited);
        if let Some(requested) = self.requested.replace(next) {
            let used = next.saturating_sub(requested);
            // From half of it on, the reservation forces commits that could otherwise be postponed.
            if waited || used > self.distance / 2 {
                self.distance = self.distance.saturating_mul(2);
            } else if used < self.distance / 8 {
                self.distance = self.min_distance.max(self.distance / 2);
            }
        }
        self.granted.max(next.saturating_add(self.distance))
    }

    /// The reservation that the broker has confirmed.
    pub(crate) const fn granted(&self) -> i64 {
        self.granted
    }

    /// Records a confirmed commit.
    pub(crate) const fn grant(&mut self, reserved: i64) {
        self.granted = reserved;
    }
}

/// Formats the offset metadata. It holds a distance, not an offset, so that mirroring or resetting offsets does little
/// harm.
pub(crate) fn metadata(position: i64, reserved: i64) -> String {
    format!("{PREFIX}{}", reserved.saturating_sub(position).max(0))
}

/// Parses the offset metadata into the end of the reservation. `None` for another client's metadata.
pub(crate) fn reserved(position: i64, metadata: &str) -> Option<i64> {
    let metadata = metadata.strip_prefix(PREFIX)?;
    let distance: u64 =
        metadata.split_once(PARTITIONS).map_or(metadata, |(distance, _)| distance).parse().ok()?;
    Some(position.saturating_add_unsigned(distance))
}

/// Appends how many partitions the topic had when the group started.
pub(crate) fn with_initial_partitions(metadata: String, count: Option<i32>) -> String {
    match count {
        Some(count) => format!("{metadata}{PARTITIONS}{count}"),
        None => metadata,
    }
}

/// Reads what [`with_initial_partitions`] appended.
pub(crate) fn initial_partitions(metadata: &str) -> Option<i32> {
    metadata.strip_prefix(PREFIX)?.split_once(PARTITIONS)?.1.parse().ok().filter(|count| *count > 0)
}

#[cfg(test)]
mod tests;
