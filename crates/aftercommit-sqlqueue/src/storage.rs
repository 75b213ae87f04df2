//! The queue file as the storage of sources and publishers.

use std::sync::Arc;
use std::time::Duration;

use aftercommit_core::driver::QueueTables;
use aftercommit_core::{BoxError, Destination};
use aftercommit_queue::{Claim, Envelope, Lease, MessageWriter, Poll, QueueStorage, Routed, millis};
use async_trait::async_trait;
use tokio::sync::{Mutex, watch};

use crate::client::File;
use crate::client::clock::JumpDetector;
use crate::client::table::{
    self, Ack, ClaimRows, ClaimedRow, Publish, QueueStatus, Release, Renew, ResetClock, WriteProbe,
    starts_in_future,
};
use crate::error::{FileError, PRODUCT};

/// One queue of a file.
pub(crate) struct FileQueue {
    file: Arc<File>,
    name: String,
    poll_interval: Duration,
    /// The flag is set from a suspected jump of the clock until a check succeeds.
    clock: Mutex<(JumpDetector, bool)>,
}

impl FileQueue {
    pub(crate) fn new(file: Arc<File>, name: &str, poll_interval: Duration) -> Self {
        Self { file, name: name.to_owned(), poll_interval, clock: Mutex::new((JumpDetector::new(), false)) }
    }

    /// Returns `None` if the queue does not exist.
    pub(crate) async fn status(&self) -> Result<Option<QueueStatus>, FileError> {
        let name = self.name.clone();
        self.file.read(move |conn| Box::pin(async move { table::status(conn, &name).await })).await
    }

    /// Scans the queue's leases and delays for a backward clock jump.
    async fn repair_clock(&self, queue: i64) -> Result<(), FileError> {
        let jumped = self.file.read(move |conn| Box::pin(starts_in_future(conn, queue))).await?;
        if jumped {
            let reset = self.file.write(ResetClock { queue }).await?;
            tracing::warn!(reset, "the system clock jumped back; restarted the affected leases and delays");
        }
        Ok(())
    }
}

#[async_trait]
impl QueueStorage for FileQueue {
    fn product(&self) -> &'static str {
        PRODUCT
    }

    fn changes(&self) -> watch::Receiver<u64> {
        self.file.changes()
    }

    fn poll_interval(&self) -> Duration {
        self.poll_interval
    }

    fn holder(&self) -> Option<[u8; 8]> {
        None
    }

    /// Reads before claiming, so that polling an idle queue takes no write lock.
    async fn poll(&self, claim: Claim) -> Poll {
        let status = match self.status().await {
            Ok(Some(status)) if status.has_ready => status,
            Ok(Some(_)) => return Poll::Claimed(Vec::new()),
            Ok(None) => return Poll::Missing,
            Err(error) => return Poll::NotRead(error.into()),
        };
        match self.file.write(ClaimRows { queue: status.queue, claim }).await {
            Ok(rows) => Poll::Claimed(rows.iter().map(ClaimedRow::decode).collect()),
            Err(error) => Poll::NotClaimed(error.into()),
        }
    }

    async fn renew(&self, leases: Vec<Lease>, visibility: Duration) -> Result<Vec<Lease>, BoxError> {
        Ok(self.file.write(Renew { leases, visibility: millis(visibility) }).await?)
    }

    async fn ack(&self, lease: Lease) -> Result<bool, BoxError> {
        Ok(self.file.write(Ack(lease)).await?)
    }

    async fn release(&self, leases: Vec<Lease>, after: Option<Duration>) -> Result<bool, BoxError> {
        let count = leases.len();
        Ok(self.file.write(Release { leases, after: after.map(millis) }).await? == count)
    }

    async fn close(&self, unsettled: Vec<Lease>) -> Result<(), BoxError> {
        if unsettled.is_empty() { Ok(()) } else { self.release(unsettled, None).await.map(drop) }
    }

    async fn probe_write(&self) -> Result<(), BoxError> {
        Ok(self.file.write(WriteProbe).await?)
    }

    async fn check(&self) -> Result<bool, BoxError> {
        let (detector, needs_repair) = &mut *self.clock.lock().await;
        *needs_repair |= detector.should_check();
        let Some(status) = self.status().await? else { return Ok(false) };
        if *needs_repair {
            self.repair_clock(status.queue).await?;
            *needs_repair = false;
        }
        Ok(true)
    }

    async fn count(&self) -> Result<u64, BoxError> {
        let name = self.name.clone();
        let depth =
            self.file.read(move |conn| Box::pin(async move { table::depth(conn, &name).await })).await?;
        Ok(depth.unwrap_or_default().total())
    }
}

pub(crate) struct FileWriter {
    pub(crate) file: Arc<File>,
    pub(crate) deadline: Duration,
}

#[async_trait]
impl MessageWriter for FileWriter {
    async fn write(&self, destination: Destination, envelope: Envelope) -> Result<Routed, BoxError> {
        let Self { file, deadline } = self;
        let Destination { name: exchange, routing_key } = destination;
        let writing = file.write(Publish { exchange, routing_key, envelope });
        let written = tokio::time::timeout(*deadline, writing).await.map_err(|_| {
            let path = file.path().display();
            format!("the queue file {path} was not written within {deadline:?}: another process may hold its write lock")
        })?;
        Ok(written?)
    }

    fn queue_tables(&self) -> Option<QueueTables> {
        None
    }
}
