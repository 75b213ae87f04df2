//! Bounds the messages that a source holds in memory, in bytes.
//!
//! Half of a budget is for unsettled deliveries. A delivery is admitted while that half has any room, so a message larger than
//! the budget is still delivered. The other half is for messages that were received ahead of delivery.
//!
//! Some brokers limit only the *number* of messages that they send ahead, and close a connection that is not read. Bodies
//! that do not fit are therefore written to unnamed temporary files until they are delivered.

mod spill;

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use bytes::Bytes;

use self::spill::{Spill, Spilled};
use crate::message::Message;
use crate::source::SourceError;

/// A consumer's default memory budget in bytes.
pub const DEFAULT_MEMORY_BUDGET: usize = 64 << 20;

/// The least memory budget that a consumer accepts, in bytes. It mainly catches one that was given in another unit.
pub const MIN_MEMORY_BUDGET: usize = 1 << 20;

/// The memory budget of one source. Clones share it.
#[derive(Clone)]
#[non_exhaustive]
pub struct Budget(Arc<Shared>);

struct Shared {
    bytes: Option<usize>,
    delivered: AtomicUsize,
    read_ahead: AtomicUsize,
    on_room: Box<dyn Fn() + Send + Sync>,
    spill: Spill,
}

/// Bytes that count against a [`Budget`] until this is dropped.
#[derive(Debug)]
#[non_exhaustive]
pub struct Charge {
    budget: Budget,
    bytes: usize,
    is_delivered: bool,
}

/// A body that was received ahead of delivery.
#[derive(Debug)]
#[non_exhaustive]
pub struct Stored(Place);

#[derive(Debug)]
enum Place {
    Memory { body: Bytes, _charge: Charge },
    File(Spilled),
}

/// A received message. It counts against the budget as read ahead, and once it is admitted as a delivery.
#[derive(Debug)]
#[non_exhaustive]
pub struct Buffered {
    message: Arc<Message>,
    /// The message's body, until it is loaded.
    body: Option<Stored>,
    budget: Budget,
    admitted: Option<Charge>,
}

impl Budget {
    /// Creates a budget, which is unlimited for `None`. `on_room` is called when deliveries can be admitted again. It must
    /// not lock the source's state, because it runs wherever a [`Charge`] is dropped.
    #[must_use]
    pub fn new(bytes: Option<usize>, on_room: impl Fn() + Send + Sync + 'static) -> Self {
        let delivered = AtomicUsize::new(0);
        let read_ahead = AtomicUsize::new(0);
        Self(Arc::new(Shared {
            bytes,
            delivered,
            read_ahead,
            on_room: Box::new(on_room),
            spill: Spill::default(),
        }))
    }

    /// Returns the size of the whole budget.
    #[must_use]
    pub fn bytes(&self) -> Option<usize> {
        self.0.bytes
    }

    /// Returns the size of each half.
    #[must_use]
    pub fn half(&self) -> usize {
        self.0.bytes.map_or(usize::MAX, |bytes| (bytes / 2).max(1))
    }

    /// Returns the bytes left for deliveries. Another one may be admitted unless this is 0.
    #[must_use]
    pub fn room(&self) -> usize {
        self.half().saturating_sub(self.0.delivered.load(Ordering::Acquire))
    }

    /// Counts a delivery, whether or not there is room.
    #[must_use]
    pub fn charge(&self, bytes: usize) -> Charge {
        self.0.delivered.fetch_add(bytes, Ordering::AcqRel);
        Charge { budget: self.clone(), bytes, is_delivered: true }
    }

    /// Keeps a body until it is delivered. Blocks to write a file if it does not fit; if that fails, it stays in memory.
    #[must_use]
    pub fn store(&self, body: Bytes) -> Stored {
        let total = self.0.read_ahead.fetch_add(body.len(), Ordering::AcqRel) + body.len();
        let charge = Charge { budget: self.clone(), bytes: body.len(), is_delivered: false };
        if total > self.half()
            && let Some(spilled) = self.0.spill.write(&body)
        {
            return Stored(Place::File(spilled));
        }
        Stored(Place::Memory { body, _charge: charge })
    }

    /// Keeps a message until it is delivered. Blocks as [`store`](Self::store) does.
    #[must_use]
    pub fn buffer(&self, mut message: Message) -> Buffered {
        let body = message.body.take().map(|body| self.store(body));
        self.buffer_parts(message, body)
    }

    /// Like [`buffer`](Self::buffer), for a message whose body may have been stored separately.
    #[must_use]
    pub fn buffer_parts(&self, message: Message, body: Option<Stored>) -> Buffered {
        Buffered { message: Arc::new(message), body, budget: self.clone(), admitted: None }
    }
}

impl std::fmt::Debug for Budget {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Budget").field("bytes", &self.0.bytes).finish_non_exhaustive()
    }
}

impl Drop for Charge {
    fn drop(&mut self) {
        let shared = &self.budget.0;
        if !self.is_delivered {
            shared.read_ahead.fetch_sub(self.bytes, Ordering::AcqRel);
        } else if shared.delivered.fetch_sub(self.bytes, Ordering::AcqRel) >= self.budget.half() {
            (shared.on_room)();
        }
    }
}

impl Stored {
    fn len(&self) -> usize {
        match &self.0 {
            Place::Memory { body, .. } => body.len(),
            Place::File(spilled) => spilled.len(),
        }
    }

    /// Returns the body. Blocks if it is in a file.
    ///
    /// # Errors
    /// [`SourceError::Backend`] if the file cannot be read.
    pub fn load(&self) -> Result<Bytes, SourceError> {
        match &self.0 {
            Place::Memory { body, .. } => Ok(body.clone()),
            Place::File(spilled) => spilled.read().map_err(|error| SourceError::Backend {
                what: "failed to read a message body from its temporary file; check the disk of TMPDIR"
                    .to_owned(),
                source: Some(Box::new(error)),
            }),
        }
    }
}

impl Buffered {
    /// Returns the message, which lacks its body until it is [loaded](Self::load).
    #[must_use]
    pub fn envelope(&self) -> &Message {
        &self.message
    }

    /// Returns the [size](Message::size) of the whole message.
    #[must_use]
    pub fn size(&self) -> usize {
        self.message.size() + self.body.as_ref().map_or(0, Stored::len)
    }

    /// Counts the message as a delivery until it is dropped. Returns `false` if there is no room yet.
    pub fn admit(&mut self) -> bool {
        if self.admitted.is_none() && self.budget.room() > 0 {
            self.admitted = Some(self.budget.charge(self.size()));
        }
        self.admitted.is_some()
    }

    /// Returns the whole message, and keeps it in memory from now on.
    ///
    /// # Errors
    /// As [`Stored::load`].
    pub fn load(&mut self) -> Result<Arc<Message>, SourceError> {
        if let Some(body) = &self.body {
            Arc::make_mut(&mut self.message).body = Some(body.load()?);
            self.body = None;
        }
        Ok(Arc::clone(&self.message))
    }
}

#[cfg(test)]
mod tests;
