use std::time::Duration;

use time::OffsetDateTime;

use super::letter::Letter;
use crate::environment;

/// A reason not to replay a dead letter.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Objection {
    /// The inbox has a record of the id, so the consumer would skip the message. The dead letter can be discarded.
    Applied,
    /// The inbox has no record of the id, but the dead letter is older than the inbox's retention or has no timestamp.
    /// If the message was handled since, a replay would handle it twice.
    Forgotten,
    /// The same [`Taking`](super::Taking) has already replayed this message: it failed again, or this is a copy.
    Again,
    /// A [bulk replay](super::DeadLetters::run) kept an earlier dead letter of the same key, which this one would overtake.
    Blocked,
}

impl Objection {
    /// The objection's name.
    #[must_use]
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Applied => "applied",
            Self::Forgotten => "forgotten",
            Self::Again => "again",
            Self::Blocked => "blocked",
        }
    }
}

/// Whether the message's inbox record, if it ever had one, may have been pruned.
pub(crate) fn is_forgotten(
    letter: &Letter,
    retention: Duration,
    pruned_through: Option<OffsetDateTime>,
) -> bool {
    // It had no record when it failed, so any record is newer than that.
    let since = letter.first_failed_at.or(letter.last_failed_at).or(letter.occurred_at);
    since.is_none_or(|since| environment::now_utc() - since > retention || Some(since) <= pruned_through)
}
