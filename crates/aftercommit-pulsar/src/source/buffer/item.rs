//! What the buffer holds for a delivery, before and after it is settled.

use std::sync::Arc;

use aftercommit_core::driver::budget::Buffered;
use aftercommit_core::{Message, Redelivered, Settled, SourceError};
use tokio::sync::oneshot;
use tokio::time::Instant;

use crate::entry_id::EntryId;
use crate::source::entries::Member;
use crate::source::generation::Generation;

/// A delivery with the state needed to settle it.
#[derive(Debug)]
pub(crate) struct Item {
    pub(super) message: Buffered,
    pub(super) member: Member,
    pub(super) generation: Arc<Generation>,
    /// The order of arrival, over all partitions.
    pub(super) sequence: u64,
    pub(super) bytes: usize,
    /// Whether `recv` has returned it before.
    pub(super) was_returned: bool,
    pub(super) due: Option<Instant>,
    pub(super) redelivered: Redelivered,
}

impl Item {
    pub(crate) fn generation(&self) -> &Arc<Generation> {
        &self.generation
    }

    /// Reads the message back, and returns it with its redelivery flag.
    pub(crate) fn load(&mut self) -> Result<(Arc<Message>, Redelivered), SourceError> {
        Ok((self.message.load()?, self.redelivered))
    }
}

/// A fully settled entry that has not been acknowledged to the broker yet.
#[derive(Debug)]
pub(crate) struct Settlement {
    pub(crate) entry: EntryId,
    /// How many messages it has.
    pub(crate) size: usize,
    pub(super) since: Instant,
    pub(super) reply: Option<oneshot::Sender<Settled>>,
}

impl Settlement {
    /// Resolves the pending `ack` call, if it is still waiting.
    pub(crate) fn respond(&mut self, settled: Settled) {
        if let Some(reply) = self.reply.take() {
            let _ = reply.send(settled);
        }
    }
}
