//! Messages received from a source.

use std::any::Any;
use std::hash::{BuildHasher as _, BuildHasherDefault, DefaultHasher, Hash};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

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
    context: Option<Box<dyn Any + Send + Sync>>,
    acker: Box<dyn Acker>,
}

impl Delivery {
    /// Creates a delivery, restoring the origin that a republished copy [carries](origin::carry).
    pub fn new(mut message: Arc<Message>, redelivered: Redelivered, acker: Box<dyn Acker>) -> Self {
        origin::restore(&mut message);
        Self { message, redelivered, id: DeliveryId::next(), partition: None, context: None, acker }
    }

    /// For sources: names the partition that the delivery came from. A consumer serves the partitions in turn.
    pub fn with_partition(mut self, partition: impl Hash) -> Self {
        self.partition = Some(BuildHasherDefault::<DefaultHasher>::new().hash_one(partition));
        self
    }

    /// Returns a value that the deliveries of one [partition](Self::with_partition) share.
    #[must_use]
    pub const fn partition_hash(&self) -> Option<u64> {
        self.partition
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
    pub async fn give_back(self, when: Redelivery) -> Result<Settled, SettleError> {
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
