use std::time::Duration;

use time::OffsetDateTime;

use super::letter::Letter;

/// What speaks against a replay.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Objection {
    /// The inbox holds the id: the message was handled meanwhile, and its consumer would skip it. The letter can be discarded.
    Applied,
    /// The inbox does not hold the id, but the letter is older than what the inbox remembers, or does not say how old it is. If
    /// the message was handled meanwhile, it would be handled again.
    Forgotten,
    /// A letter like this was replayed by the same [`Taking`](super::Taking): it has failed again, or is a copy.
    Again,
}

impl Objection {
    /// The objection's name.
    #[must_use]
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Applied => "applied",
            Self::Forgotten => "forgotten",
            Self::Again => "again",
        }
    }
}

/// Whether the inbox has forgotten what may have been done with the message since it is known.
pub(super) fn is_forgotten(
    letter: &Letter,
    retention: Duration,
    pruned_through: Option<OffsetDateTime>,
) -> bool {
    // It was not handled when it failed, so it was afterwards or not at all.
    let since = letter.first_failed_at.or(letter.last_failed_at).or(letter.occurred_at);
    since.is_none_or(|since| OffsetDateTime::now_utc() - since > retention || Some(since) <= pruned_through)
}
