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
    /// The start of every token of a reader that takes turns with others.
    reader: Option<[u8; 8]>,
}

impl Fetch {
    pub(super) fn new(file: Arc<File>, queue: &str, visibility: Duration, is_exclusive: bool) -> Self {
        let reader = is_exclusive.then(|| Uuid::new_v4().as_u64_pair().0.to_be_bytes());
        Self { file, queue: queue.to_owned(), visibility, reader }
    }

    pub(super) const fn visibility(&self) -> Duration {
        self.visibility
    }

    pub(super) async fn status(&self) -> Result<Option<QueueStatus>, FileError> {
        let queue = self.queue.clone();
        self.file.read(move |conn| Box::pin(async move { table::status(conn, &queue).await })).await
    }

    pub(super) const fn is_exclusive(&self) -> bool {
        self.reader.is_some()
    }

    /// The number of messages in the queue, in any state.
    pub(super) async fn stored(&self) -> Result<u64, FileError> {
        let queue = self.queue.clone();
        let depth =
            self.file.read(move |conn| Box::pin(async move { table::depth(conn, &queue).await })).await?;
        Ok(depth.unwrap_or_default().total())
    }

    /// Reads before claiming, so that polling an idle queue takes no write lock.
    pub(super) async fn run(self: Arc<Self>, limit: usize, bytes: Option<usize>) -> Fetched {
        let status = match self.status().await {
            Ok(Some(status)) if status.has_ready => status,
            Ok(Some(_)) => return Fetched::Nothing,
            Ok(None) => return Fetched::Missing,
            Err(error) => return Fetched::NotRead(error),
        };
        let mut token = Uuid::new_v4().into_bytes();
        if let Some(reader) = &self.reader {
            token[..reader.len()].copy_from_slice(reader);
        }
        let limit = i64::try_from(limit).unwrap_or(i64::MAX);
        let claim = Claim {
            queue: status.queue,
            token,
            reader: self.reader,
            limit,
            bytes,
            visibility: millis(self.visibility),
        };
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
