//! Polls a queue and claims its ready messages.

use std::sync::Arc;
use std::time::Duration;

use tokio::sync::Mutex;
use uuid::Uuid;

use crate::client::File;
use crate::client::clock::millis;
use crate::client::table::{self, Claim, Claimed, Lease, QueueStatus};
use crate::error::FileError;
use crate::leases::{Held, Leases};

/// How a source shares its queue with others.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Mode {
    Competing,
    /// One source at a time has leases, and it loses them all together.
    Ordered,
    /// One scan at a time has leases.
    DeadLetters,
}

pub(super) enum Fetched {
    Some(Vec<(Lease, Claimed)>),
    /// Claimed, and already added to the source's leases.
    Held(Vec<(Held, Claimed)>),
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
    pub(super) mode: Mode,
    /// Serialises ordered claims and renewals, so that each sees all of the source's leases.
    pub(super) leasing: Mutex<()>,
}

impl Fetch {
    pub(super) fn new(file: Arc<File>, queue: &str, visibility: Duration, mode: Mode) -> Self {
        let reader = (mode != Mode::Competing).then(|| Uuid::new_v4().as_u64_pair().0.to_be_bytes());
        Self { file, queue: queue.to_owned(), visibility, reader, mode, leasing: Mutex::new(()) }
    }

    pub(super) const fn visibility(&self) -> Duration {
        self.visibility
    }

    pub(super) async fn status(&self) -> Result<Option<QueueStatus>, FileError> {
        let queue = self.queue.clone();
        self.file.read(move |conn| Box::pin(async move { table::status(conn, &queue).await })).await
    }

    /// The number of messages in the queue, in any state.
    pub(super) async fn stored(&self) -> Result<u64, FileError> {
        let queue = self.queue.clone();
        let depth =
            self.file.read(move |conn| Box::pin(async move { table::depth(conn, &queue).await })).await?;
        Ok(depth.unwrap_or_default().total())
    }

    pub(super) async fn run(
        self: Arc<Self>,
        leases: Arc<Leases>,
        limit: usize,
        bytes: Option<usize>,
    ) -> Fetched {
        if self.mode != Mode::Ordered {
            return self.claim(None, limit, bytes).await;
        }
        let _leasing = self.leasing.lock().await;
        let held = leases.to_renew().iter().map(|lease| lease.position).collect();
        match self.claim(Some(held), limit, bytes).await {
            Fetched::Some(claims) => Fetched::Held(leases.put(claims)),
            other => other,
        }
    }

    /// Reads before claiming, so that polling an idle queue takes no write lock.
    async fn claim(&self, held: Option<Vec<i64>>, limit: usize, bytes: Option<usize>) -> Fetched {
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
            held,
            limit,
            bytes,
            visibility: millis(self.visibility),
        };
        match self.file.write(claim).await {
            // Another process claimed them first, or this source must wait for a lease.
            Ok(claimed) if claimed.is_empty() => Fetched::Nothing,
            Ok(claimed) => {
                let lease = |claimed: &Claimed| Lease { position: claimed.position, token };
                Fetched::Some(claimed.into_iter().map(|claimed| (lease(&claimed), claimed)).collect())
            }
            Err(error) => Fetched::NotClaimed(error),
        }
    }
}
