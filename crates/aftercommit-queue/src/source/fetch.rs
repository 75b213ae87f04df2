//! Polls a queue and adds what it claims to the source's leases.

use std::sync::Arc;
use std::time::Duration;

use tokio::sync::Mutex;
use uuid::Uuid;

use crate::leases::{Held, Leases};
use crate::storage::{Claim, Claimed, Poll, QueueStorage};

/// How a source shares its queue with others.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Mode {
    /// Each source takes any message that is ready.
    Competing,
    /// One source at a time has leases, and it loses them all together.
    Ordered,
    /// Like `Ordered`, but the storage has one lease for the whole queue, which it renews in its [checks](QueueStorage::check).
    Owned,
    /// One scan at a time has leases.
    DeadLetters,
}

pub(super) type Fetched = Poll<(Held, Claimed)>;

/// Fetches from one queue.
pub(super) struct Fetch {
    pub(super) storage: Arc<dyn QueueStorage>,
    pub(super) visibility: Duration,
    /// The start of every token of a reader that takes turns with others.
    reader: Option<[u8; 8]>,
    pub(super) mode: Mode,
    /// Serialises ordered claims and renewals, so that each sees all of the source's leases.
    pub(super) leasing: Mutex<()>,
}

impl Fetch {
    pub(super) fn new(storage: Arc<dyn QueueStorage>, visibility: Duration, mode: Mode) -> Self {
        let takes_turns = matches!(mode, Mode::Ordered | Mode::DeadLetters);
        let reader = takes_turns.then(|| Uuid::new_v4().as_u64_pair().0.to_be_bytes());
        Self { storage, visibility, reader, mode, leasing: Mutex::new(()) }
    }

    pub(super) async fn run(
        self: Arc<Self>,
        leases: Arc<Leases>,
        limit: usize,
        bytes: Option<usize>,
    ) -> Fetched {
        let _leasing = if self.mode == Mode::Ordered { Some(self.leasing.lock().await) } else { None };
        let is_ordered = matches!(self.mode, Mode::Ordered | Mode::Owned);
        let held = is_ordered.then(|| leases.to_renew().iter().map(|lease| lease.position).collect());
        let mut token = Uuid::new_v4().into_bytes();
        if let Some(start) = self.storage.holder().or(self.reader) {
            token[..start.len()].copy_from_slice(&start);
        }
        let claim = Claim { token, reader: self.reader, held, limit, bytes, visibility: self.visibility };
        match self.storage.poll(claim).await {
            Poll::Claimed(claimed) => Fetched::Claimed(leases.put(token, claimed)),
            Poll::Lost => {
                leases.lose(leases.all());
                Fetched::Lost
            }
            Poll::Missing => Fetched::Missing,
            Poll::NotRead(error) => Fetched::NotRead(error),
            Poll::NotClaimed(error) => Fetched::NotClaimed(error),
        }
    }
}
