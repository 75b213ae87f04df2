//! Which messages of a partition nobody can have died of: a pure account of a promise that the broker keeps.
//!
//! Kafka remembers where a group goes on in a partition, and a text beside it. The text is our reservation: how many offsets from
//! there on may have been handed out. A message is handed out only below a reservation that the broker has confirmed, so whoever
//! gets the partition after a crash knows of all others that they come for the first time.
//!
//! The commits of positions carry it along, a distance ahead of what is handed out, so that nothing waits for it after the first
//! message of an assignment. An owner that ends in order takes it back to what he leaves in somebody's hands: a message that came
//! back to a process that went on was nobody's end.

use aftercommit_core::Redelivered;

/// What begins the text beside a committed offset.
const PREFIX: &str = "aftercommit out=";

/// Follows the distance in groups that started at the end of their topic.
const PARTITIONS: &str = " partitions=";

/// The least distance, for a prefetch of a few messages: each of them would need a commit of its own.
const MIN_DISTANCE: i64 = 16;

/// One assignment of one partition.
#[derive(Debug)]
pub(crate) struct Reservation {
    /// Below it an earlier owner may have handed messages out. `None` until the broker has said.
    previous: Option<i64>,
    /// Below it messages may be handed out now.
    granted: i64,
    /// How far ahead it is asked for, and at least.
    distance: i64,
    min_distance: i64,
    /// The next offset when it was asked for last.
    requested: Option<i64>,
    /// Since then messages had to wait for it.
    waited: bool,
    /// Nothing is handed out any more: it ends here.
    end: Option<i64>,
}

impl Reservation {
    /// `prefetch`: as many messages as may come at once after a quiet time, without one of them waiting.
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

    /// The partition is read anew from an earlier offset: what was reserved may have been handed out.
    pub(crate) fn rewound(&self) -> Self {
        let previous = self.previous.map(|previous| previous.max(self.granted));
        Self { previous, granted: previous.unwrap_or(i64::MIN), requested: None, end: None, ..*self }
    }

    /// The broker has said what is reserved already: nothing, where no commit of ours is remembered.
    pub(crate) fn load(&mut self, reserved: Option<i64>) {
        let reserved = reserved.unwrap_or(i64::MIN);
        (self.previous, self.granted) = (Some(reserved), reserved);
    }

    pub(crate) const fn is_loaded(&self) -> bool {
        self.previous.is_some()
    }

    /// What is said of a message when it is handed out. `None`: it must wait for the broker.
    pub(crate) fn redelivered(&self, offset: i64) -> Option<Redelivered> {
        let previous = self.previous.filter(|_| offset < self.granted)?;
        Some(if offset < previous { Redelivered::Unknown } else { Redelivered::No })
    }

    /// A message could not be handed out at once.
    pub(crate) const fn wait(&mut self) {
        self.waited = true;
    }

    /// Nothing is handed out any more, and from `clear` on nothing is with anybody.
    pub(crate) fn end(&mut self, clear: i64) {
        self.end = self.previous.map(|previous| previous.max(clear));
    }

    /// Whether it is worth a commit of its own: messages wait for it or soon will, or the next owner would suspect too many.
    pub(crate) const fn is_due(&self, next: i64) -> bool {
        match (self.previous, self.end) {
            (None, _) => false,
            (_, Some(end)) => self.granted > end,
            (_, None) => self.granted < next.saturating_add(self.distance / 2),
        }
    }

    /// What to reserve with the next commit, where `next` is read next.
    pub(crate) fn request(&mut self, next: i64) -> i64 {
        if let Some(end) = self.end {
            return end;
        }
        // A round trip takes as long as it takes, and offsets have gaps: what sufficed is kept.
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

    /// What the broker remembers.
    pub(crate) const fn granted(&self) -> i64 {
        self.granted
    }

    /// The broker has confirmed a commit with this reservation.
    pub(crate) const fn grant(&mut self, reserved: i64) {
        self.granted = reserved;
    }
}

/// The text beside a committed position. It has a distance and no offset, so that a tool that copies it to another cluster or
/// another position does little harm.
pub(crate) fn metadata(position: i64, reserved: i64) -> String {
    format!("{PREFIX}{}", reserved.saturating_sub(position).max(0))
}

/// What such a text reserves. `None`: it is not ours.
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
