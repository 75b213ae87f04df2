//! The results of a bulk replay or discard.

use serde::Serialize;

use super::error::DeadLetterError;
use super::objection::Objection;
use super::reader::End;

/// What happened to one dead letter, or would happen in a dry run.
#[derive(Debug)]
#[non_exhaustive]
pub enum Outcome {
    /// Its message was published, and it was removed.
    Replayed,
    /// It was removed.
    Discarded,
    /// It remains queued, for this reason.
    Kept(Objection),
    /// It remains queued, because the broker refuses this message. The run continues with other keys.
    Failed(DeadLetterError),
    /// It remains queued, because of the error that ends the run.
    Stopped,
}

/// The totals of a run.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
#[serde(rename_all = "camelCase")]
#[non_exhaustive]
pub struct Summary {
    /// The number of replayed dead letters.
    pub replayed: u64,
    /// The number of discarded dead letters.
    pub discarded: u64,
    /// The number of selected dead letters that were read and remain queued. Unless the run [is complete](Self::complete),
    /// more may remain.
    pub left: u64,
    /// Whether nothing was changed, and the numbers are those of a real run.
    pub dry_run: bool,
    /// Why the scan ended. `None` while it runs, and if it was stopped or failed.
    pub end: Option<End>,
    /// Whether the broker confirmed that every dead letter was read.
    pub complete: bool,
}

impl Summary {
    /// Returns the number of dead letters that the outcome removed.
    pub(crate) fn count(&mut self, outcome: &Outcome) -> u32 {
        match outcome {
            Outcome::Replayed => self.replayed += 1,
            Outcome::Discarded => self.discarded += 1,
            Outcome::Kept(_) | Outcome::Failed(_) | Outcome::Stopped => self.left += 1,
        }
        matches!(outcome, Outcome::Replayed | Outcome::Discarded).into()
    }
}

/// A run that an error ended. Running it again continues with the remaining dead letters.
#[derive(Debug, thiserror::Error)]
#[error("stopped after replaying {} and discarding {} dead letters", summary.replayed, summary.discarded)]
#[non_exhaustive]
pub struct Incomplete {
    /// The totals up to the error.
    pub summary: Summary,
    /// The error.
    #[source]
    pub error: DeadLetterError,
}
