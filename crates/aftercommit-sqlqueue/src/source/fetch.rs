//! Polls a queue and claims its ready messages.

use std::sync::Arc;
use std::time::Duration;

use uuid::Uuid;

use crate::client::File;
use crate::client::clock::millis;
use crate::client::table::{self, Claim, Claimed, Lease, QueueStatus};
use crate::error::FileError;

pub(super) enum Fetched {
    Some(Vec<(Lease, Claimed)>),
    Nothing,
    /// The queue does not exist.
    Missing,
    NotRead(FileError),
    NotClaimed(FileError),
}

/// Fetches from one queue.
pub(super) struct Fetch {
    pub(super) file: Arc<File>,
    queue: String,
    visibility: Duration,
}

impl Fetch {
    pub(super) fn new(file: Arc<File>, queue: &str, visibility: Duration) -> Self {
        Self { file, queue: queue.to_owned(), visibility }
    }

    pub(super) const fn visibility(&self) -> Duration {
        self.visibility
    }

    pub(super) async fn status(&self) -> Result<Option<QueueStatus>, FileError> {
        let queue = self.queue.clone();
        self.file.read(move |conn| Box::pin(async move { table::status(conn, &queue).await })).await
    }

    /// Reads before claiming, so that polling an idle queue takes no write lock.
    pub(super) async fn run(self: Arc<Self>, limit: usize, bytes: Option<usize>) -> Fetched {
        let status = match self.status().await {
            Ok(Some(status)) if status.has_ready => status,
            Ok(Some(_)) => return Fetched::Nothing,
            Ok(None) => return Fetched::Missing,
            Err(error) => return Fetched::NotRead(error),
        };
        let token = Uuid::new_v4().into_bytes();
        let limit = i64::try_from(limit).unwrap_or(i64::MAX);
        let claim = Claim { queue: status.queue, token, limit, bytes, visibility: millis(self.visibility) };
        match self.file.write(claim).await {
            // Another process claimed them first.
            Ok(claimed) if claimed.is_empty() => Fetched::Nothing,
            Ok(claimed) => {
                let lease = |claimed: &Claimed| Lease { position: claimed.position, token };
                Fetched::Some(claimed.into_iter().map(|claimed| (lease(&claimed), claimed)).collect())
            }
            Err(error) => Fetched::NotClaimed(error),
        }
    }
}
