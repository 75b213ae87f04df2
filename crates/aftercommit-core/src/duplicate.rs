//! The id or sequence for which the outbox has refused an event.

use crate::text::inert;

/// How many candidates an error's text names.
const MAX_LISTED: usize = 5;

/// What the outbox already has; see [`StoreError::duplicate`](crate::StoreError::duplicate).
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub enum Duplicate {
    /// An event with this id.
    Id(String),
    /// An event with this number in this aggregate.
    Sequence {
        /// The aggregate's id.
        aggregate_id: String,
        /// The number.
        sequence: i64,
    },
    /// At least one of these. The other event cannot be read, for example because the same transaction has appended it.
    OneOf(Vec<Self>),
}

impl std::fmt::Display for Duplicate {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Self::Id(id) => write!(f, "the id {}", inert(id)),
            Self::Sequence { aggregate_id, sequence } => {
                write!(f, "the sequence {sequence} of {}", inert(aggregate_id))
            }
            Self::OneOf(candidates) => {
                let listed: Vec<String> = candidates.iter().take(MAX_LISTED).map(Self::to_string).collect();
                f.write_str(&listed.join(" or "))?;
                if candidates.len() > MAX_LISTED {
                    write!(f, " or one of {} more", candidates.len() - MAX_LISTED)?;
                }
                Ok(())
            }
        }
    }
}
