//! The audit log of operators' changes; see [`InboxAdmin::audit_log`](crate::InboxAdmin::audit_log).
//!
//! An entry is committed before its change begins, so a crash cannot leave a change without one. The entry also carries the change's
//! progress and a request to stop it, so that any process can show or stop a change that another runs.

mod discards;

use std::time::Duration;

use aftercommit_core::{Fault, StoreError};
use async_trait::async_trait;
use serde::Serialize;
use time::OffsetDateTime;

pub use discards::{DiscardLog, Discarded};

use crate::failures::admin::serialize_time;

/// The audit log in a database.
///
/// # Errors
/// Every method returns a [`StoreError`] if its statement fails. A write may then have been committed.
///
/// # Cancel safety
/// All methods are cancel safe: each write is atomic.
#[async_trait]
pub trait AuditLog: Send + Sync {
    /// Adds a running entry durably, and returns its id. Fails with [`Fault::Schema`] without the table or the
    /// privileges on it.
    async fn begin(&self, change: &Change) -> Result<i64, StoreError>;

    /// Records the progress, durably unless it is still running. Returns whether a stop was requested.
    async fn update(&self, id: i64, progress: &Progress) -> Result<bool, StoreError>;

    /// Asks a running change to stop. The first request counts.
    async fn request_stop(&self, id: i64, operator: &str) -> Result<(), StoreError>;

    /// Returns at most `limit` entries, the newest first.
    async fn list(&self, filter: &AuditFilter, limit: usize) -> Result<Vec<AuditEntry>, StoreError>;

    /// Durably adds messages that the change with this id is about to discard; see [`DiscardLog`]. Fails with [`Fault::Schema`]
    /// without their table or the privileges on it, and by default.
    async fn add_discarded(&self, _id: i64, _messages: &[Discarded]) -> Result<(), StoreError> {
        Err(unsupported("add_discarded"))
    }

    /// Records that the change did not discard the messages with these [numbers](Discarded::number). The default fails.
    async fn withdraw_discarded(&self, _id: i64, _numbers: &[u64]) -> Result<(), StoreError> {
        Err(unsupported("withdraw_discarded"))
    }

    /// Returns at most `limit` of the messages that a change discarded, in order, after a [number](Discarded::number) or 0. If the
    /// change is running, has failed or was interrupted, the last ones may still exist. Fails like [`add_discarded`](Self::add_discarded).
    async fn discarded(&self, _id: i64, _after: u64, _limit: usize) -> Result<Vec<Discarded>, StoreError> {
        Err(unsupported("discarded"))
    }
}

fn unsupported(method: &str) -> StoreError {
    StoreError::new(
        Fault::Schema,
        format!("this audit log does not keep discarded messages; implement `{method}`"),
    )
}

/// Selects entries. The default selects all.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct AuditFilter {
    /// Selects the entries up to this id.
    pub through: Option<i64>,
    /// Selects the changes that named this message or event and, if the role can read them, those that
    /// [discarded](AuditLog::discarded) it.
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
