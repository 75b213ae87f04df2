use std::time::Duration;

use aftercommit_core::FailureClass;
use time::OffsetDateTime;

use super::dead_letter::DeadLetter;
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
    /// The same run has already replayed this message: it failed again, or this is a copy.
    Again,
    /// A [bulk replay](super::DeadLetters::run) kept an earlier dead letter of the same key, which this one would overtake.
    Blocked,
    /// A newer message of its key was applied, whose effect a replay may overwrite.
    Overtaken,
    /// It is unknown whether it was [overtaken](Self::Overtaken).
    MaybeOvertaken,
    /// Its inbox record is no newer than its failure, and so may have been committed without the work. The consumer would skip it.
    PartlyApplied,
    /// Its call [succeeded without an inbox record](FailureClass::Unverified), so a replay may repeat its work.
    Unverified,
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
            Self::Overtaken => "overtaken",
            Self::MaybeOvertaken => "maybeOvertaken",
            Self::PartlyApplied => "partlyApplied",
            Self::Unverified => "unverified",
        }
    }

    /// Whether the dead letter may still have to run, so that the later ones of its key wait for it.
    pub(crate) const fn blocks_key(self) -> bool {
        matches!(self, Self::Forgotten | Self::MaybeOvertaken | Self::PartlyApplied | Self::Unverified)
    }
}

/// What the inbox objects to. Read `pruned_through` after `has_record`, so that a prune in between is seen.
pub(crate) fn of_inbox(
    dead_letter: &DeadLetter,
    has_record: bool,
    retention: Duration,
    pruned_through: Option<OffsetDateTime>,
) -> Option<Objection> {
    // A message without an id has no inbox record.
    dead_letter.message_id.as_ref()?;
    // It had no record when it failed, so any record is newer than that.
    let since = dead_letter.first_failed_at.or(dead_letter.last_failed_at).or(dead_letter.occurred_at);
    let is_old = |since| environment::now_utc() - since > retention || Some(since) <= pruned_through;
    if has_record {
        Some(Objection::Applied)
    } else if dead_letter.class == Some(FailureClass::Unverified) {
        Some(Objection::Unverified)
    } else {
        since.is_none_or(is_old).then_some(Objection::Forgotten)
    }
}
