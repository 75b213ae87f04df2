//! Messages received from a source.

use std::any::Any;
use std::hash::{Hash, Hasher};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use bytes::Bytes;

use crate::acker::{Acker, Redelivery, SettleError, Settled};
use crate::message::Message;
use crate::origin;

/// Identifies one delivery within this process, so that evidence for one delivery cannot settle another. A redelivery
/// has a new id.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct DeliveryId(u64);

impl DeliveryId {
    fn next() -> Self {
        static NEXT: AtomicU64 = AtomicU64::new(1);
        Self(NEXT.fetch_add(1, Ordering::Relaxed))
    }
}

/// Whether a message was delivered before, as far as the broker and client know.
///
/// A released message is redelivered with `Yes`, even if the client held it. This is only a hint: the inbox alone
/// decides whether a message is a duplicate.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Redelivered {
    /// This is the first delivery.
    No,
    /// It was delivered before.
    Yes,
    /// The broker does not report it.
    #[default]
    Unknown,
}

/// The [context](Delivery::with_context) of a delivery that the broker will drop after a few more redeliveries. A consumer with
/// failures in the database stores it there on receipt.
#[derive(Clone, Copy, Debug, Default)]
#[non_exhaustive]
pub struct NearDeliveryLimit;

/// A received message and the [`Acker`] that settles it. Dropping a delivery does not settle it.
#[must_use = "a dropped delivery is not settled, and is redelivered only when its connection ends"]
pub struct Delivery {
    /// The message.
    pub message: Arc<Message>,
    /// Whether the message was delivered before.
    pub redelivered: Redelivered,
    id: DeliveryId,
    partition: Option<u64>,
    ordering_key: Option<Bytes>,
    context: Option<Box<dyn Any + Send + Sync>>,
    acker: Box<dyn Acker>,
}

impl Delivery {
    /// Creates a delivery, restoring the origin that a republished copy [carries](origin::carry).
    pub fn new(mut message: Arc<Message>, redelivered: Redelivered, acker: Box<dyn Acker>) -> Self {
        origin::restore(&mut message);
        let id = DeliveryId::next();
        Self { message, redelivered, id, partition: None, ordering_key: None, context: None, acker }
    }

    /// For sources: names the partition that the delivery came from. A consumer serves the partitions in turn, and can
    /// keep the order of each, so the name must be the same in every process.
    pub fn with_partition(mut self, partition: impl Hash) -> Self {
        let mut hasher = Fnv(0xcbf2_9ce4_8422_2325);
        partition.hash(&mut hasher);
        self.partition = Some(hasher.finish());
        self
    }

    /// Returns a value that the deliveries of one [partition](Self::with_partition) share.
    #[must_use]
    pub const fn partition_hash(&self) -> Option<u64> {
        self.partition
    }

    /// For consumers: orders the delivery by this key instead of [`Message::key`], which stays as it is.
    pub fn set_ordering_key(&mut self, key: impl Into<Bytes>) {
        self.ordering_key = Some(key.into());
    }

    /// Returns the key that was [set](Self::set_ordering_key), or else the message's.
    #[must_use]
    pub fn ordering_key(&self) -> Option<&Bytes> {
        self.ordering_key.as_ref().or(self.message.key.as_ref())
    }

    /// Attaches a value that lasts until the delivery is settled or dropped.
    pub fn with_context(mut self, context: impl Any + Send + Sync) -> Self {
        self.context = Some(Box::new(context));
        self
    }

    /// Returns the [attached](Self::with_context) value, if it has this type.
    #[must_use]
    pub fn context<T: Any>(&self) -> Option<&T> {
        self.context.as_deref()?.downcast_ref()
    }

    /// Returns the id of this delivery.
    #[must_use]
    pub const fn id(&self) -> DeliveryId {
        self.id
    }

    /// Returns `true` if the delivery is known to be stale. See [`Acker::is_lost`].
    #[must_use]
    pub fn is_lost(&self) -> bool {
        self.acker.is_lost()
    }

    /// Releases the message for redelivery. See [`Acker::give_back`].
    ///
    /// # Errors
    /// As [`Acker::give_back`].
    ///
    /// # Cancel safety
    /// As [`Acker::give_back`].
    pub async fn release(self, when: Redelivery) -> Result<Settled, SettleError> {
        self.acker.give_back(when).await
    }

    /// Returns the acker, for decorators and for code that may acknowledge.
    #[must_use]
    pub fn into_acker(self) -> Box<dyn Acker> {
        self.acker
    }

    /// Wraps the acker, keeping the id, message and redelivery hint.
    pub fn map_acker(mut self, wrap: impl FnOnce(Box<dyn Acker>) -> Box<dyn Acker>) -> Self {
        self.acker = wrap(self.acker);
        self
    }
}

/// FNV-1a. Databases store the result, and the standard library's algorithm may change between Rust releases.
struct Fnv(u64);

impl Hasher for Fnv {
    fn write(&mut self, bytes: &[u8]) {
        for byte in bytes {
            self.0 = (self.0 ^ u64::from(*byte)).wrapping_mul(0x0100_0000_01b3);
        }
    }

    fn finish(&self) -> u64 {
        self.0
    }
}

impl std::fmt::Debug for Delivery {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Delivery")
            .field("id", &self.id)
            .field("redelivered", &self.redelivered)
            .field("message", &self.message)
            .finish_non_exhaustive()
    }
}

/// One or more deliveries, in the order of the source.
#[derive(Debug)]
#[must_use = "dropped deliveries are not settled"]
pub struct Batch(Vec<Delivery>);

impl Batch {
    /// Creates a batch, or returns `None` if `deliveries` is empty.
    #[must_use]
    pub fn new(deliveries: Vec<Delivery>) -> Option<Self> {
        (!deliveries.is_empty()).then_some(Self(deliveries))
    }

    /// Returns the deliveries.
    #[must_use]
    pub fn into_vec(self) -> Vec<Delivery> {
        self.0
    }

    /// Returns the number of deliveries, which is at least 1.
    #[must_use]
    #[expect(clippy::len_without_is_empty, reason = "a batch is never empty")]
    pub fn len(&self) -> usize {
        self.0.len()
    }
}

impl IntoIterator for Batch {
    type Item = Delivery;
    type IntoIter = std::vec::IntoIter<Delivery>;

    fn into_iter(self) -> Self::IntoIter {
        self.0.into_iter()
    }
}
