//! The audit log of operators' changes; see [`ConsumerControl::begin_change`](crate::control::ConsumerControl::begin_change).
//!
//! An entry is committed before its change begins, so a crash cannot leave a change without one. The entry also carries the change's
//! progress and a request to stop it, so that any process can show or stop a change that another runs.

mod discards;

use std::time::Duration;

use serde::Serialize;
use time::OffsetDateTime;

pub use discards::{DiscardLog, Discarded};

use crate::dead_letters::stored::serialize_time;

/// Selects entries. The default selects all.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct AuditFilter {
    /// Selects the entries up to this id.
    pub through: Option<i64>,
    /// Selects the changes that named this message or event, and those that [discarded](Discarded) it.
    pub message_id: Option<String>,
}

/// Who changes what.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
#[serde(rename_all = "camelCase")]
#[non_exhaustive]
pub struct Change {
    /// The operator's name.
    pub operator: String,
    /// What the operator used, such as `console` or `cli`.
    pub origin: String,
    /// The action, such as `replay`.
    pub action: String,
    /// What it applies to, in words.
    pub target: String,
    /// The id of the one message or event that it applies to.
    pub message_id: Option<String>,
    /// The number of items that were selected, if they were counted first.
    pub selected: Option<u64>,
}

/// How far a change has come.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
#[non_exhaustive]
pub struct Progress {
    /// Its status.
    pub status: Status,
    /// The number of changed items.
    pub changed: u64,
    /// The number of selected items that were left unchanged on purpose.
    pub kept: u64,
    /// Why they were kept, and the error that ended the change. May be empty.
    pub note: String,
}

/// A recorded change.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
#[serde(rename_all = "camelCase")]
#[non_exhaustive]
pub struct AuditEntry {
    /// Its id. Later entries have higher ones.
    pub id: i64,
    /// The change.
    #[serde(flatten)]
    pub change: Change,
    /// Its last recorded progress.
    #[serde(flatten)]
    pub progress: Progress,
    /// The operator who asked it to stop.
    pub stopped_by: Option<String>,
    /// When it began.
    #[serde(serialize_with = "serialize_time")]
    pub started_at: Option<OffsetDateTime>,
    /// When its progress was last recorded.
    #[serde(serialize_with = "serialize_time")]
    pub updated_at: Option<OffsetDateTime>,
}

/// The status of a change.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize)]
#[serde(rename_all = "lowercase")]
#[non_exhaustive]
pub enum Status {
    /// It is in progress.
    #[default]
    Running,
    /// It ran to its end.
    Done,
    /// It was stopped before its end.
    Stopped,
    /// An error ended it.
    Failed,
    /// Its process exited or lost the database. It may have changed more than was recorded.
    Interrupted,
}

impl Status {
    /// Every status.
    pub const ALL: &[Self] = &[Self::Running, Self::Done, Self::Stopped, Self::Failed, Self::Interrupted];

    /// Without an update for this long, a running change is listed as [`Interrupted`](Self::Interrupted).
    pub const INTERRUPTED_AFTER: Duration = Duration::from_secs(30);

    /// The status's name.
    #[must_use]
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Running => "running",
            Self::Done => "done",
            Self::Stopped => "stopped",
            Self::Failed => "failed",
            Self::Interrupted => "interrupted",
        }
    }
}
