//! For stores: how a consumer chooses [ordering keys](crate::Delivery::ordering_key).
//!
//! A stored message keeps the key that it had when it was stored. With the consumer's current rule, a store can find the messages whose
//! key has changed since, and keep later messages from overtaking them.

use std::any::Any;
use std::panic::AssertUnwindSafe;
use std::sync::{Arc, OnceLock};

use bytes::Bytes;
use sha2::{Digest as _, Sha256};

use crate::{BoxFuture, Message};

/// The start of each key that [`keyless`] returns. Databases store it, so it must not change.
pub const KEYLESS: &str = "keyless:";

/// Returns each message's derived key, or else its own. The error is the reason of an outage.
pub type DeriveKeys =
    Box<dyn Fn(Vec<Message>) -> BoxFuture<'static, Result<Vec<Option<Bytes>>, String>> + Send + Sync>;

/// One subscription's choice of ordering keys. Equal rules give a message the same key.
pub struct KeyRule {
    id: u64,
    orders_keyless: bool,
    passes_keyless_dead_letters: bool,
    derive: AssertUnwindSafe<Option<DeriveKeys>>,
    cache: AssertUnwindSafe<OnceLock<Box<dyn Any + Send + Sync>>>,
}

impl KeyRule {
    /// Creates a rule. A key function comes with a version, which no different function may have.
    #[must_use]
    pub fn new(function: Option<(String, DeriveKeys)>, orders_keyless: bool) -> Arc<Self> {
        Arc::new(Self::blocking(function, orders_keyless))
    }

    /// Creates a rule under which messages without a key are ordered, but do not wait behind a dead letter.
    #[must_use]
    pub fn passing_keyless_dead_letters(function: Option<(String, DeriveKeys)>) -> Arc<Self> {
        Arc::new(Self { passes_keyless_dead_letters: true, ..Self::blocking(function, true) })
    }

    fn blocking(function: Option<(String, DeriveKeys)>, orders_keyless: bool) -> Self {
        let (version, derive) = function.unzip();
        let flags = [orders_keyless, version.is_some()].map(u8::from);
        let hash = Sha256::new_with_prefix(flags).chain_update(version.unwrap_or_default()).finalize();
        let id = u64::from_be_bytes(std::array::from_fn(|index| hash[index]));
        Self {
            id,
            orders_keyless,
            passes_keyless_dead_letters: false,
            derive: AssertUnwindSafe(derive),
            cache: AssertUnwindSafe::default(),
        }
    }

    /// Whether a dead letter of a [`keyless`] key blocks it only where the dead letter is provisional.
    #[must_use]
    pub const fn passes_keyless_dead_letters(&self) -> bool {
        self.passes_keyless_dead_letters
    }

    /// Identifies the rule in every process.
    #[must_use]
    pub const fn id(&self) -> u64 {
        self.id
    }

    /// Whether [`keys`](Self::keys) needs the messages' bodies.
    #[must_use]
    pub const fn reads_bodies(&self) -> bool {
        self.derive.0.is_some()
    }

    /// Returns the key of each message, which is given with its [partition](crate::Delivery::partition_hash) or 0.
    ///
    /// # Errors
    /// The reason why a converter cannot [load](crate::Converter::load) what it needs.
    ///
    /// # Cancel safety
    /// Cancel safe.
    pub async fn keys(&self, messages: Vec<(Message, u64)>) -> Result<Vec<Option<Bytes>>, String> {
        let (messages, partitions): (Vec<_>, Vec<_>) = messages.into_iter().unzip();
        let keys = match &self.derive.0 {
            Some(derive) => derive(messages).await?,
            None => messages.into_iter().map(|message| message.key).collect(),
        };
        let shared = |partition| self.orders_keyless.then(|| keyless(partition));
        Ok(keys
            .into_iter()
            .zip(partitions)
            .map(|(key, partition)| key.or_else(|| shared(partition)))
            .collect())
    }

    /// Returns what the store remembers for as long as the rule is in use, or `None` if the first call named another type.
    #[must_use]
    pub fn cache<T: Any + Default + Send + Sync>(&self) -> Option<&T> {
        self.cache.get_or_init(|| Box::<T>::default()).downcast_ref()
    }
}

impl PartialEq for KeyRule {
    fn eq(&self, other: &Self) -> bool {
        self.id == other.id
    }
}

impl Eq for KeyRule {}

impl std::fmt::Debug for KeyRule {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("KeyRule").field("id", &self.id).finish_non_exhaustive()
    }
}

/// Returns the key that a partition's messages without a key share, if they are ordered.
#[must_use]
pub fn keyless(partition: u64) -> Bytes {
    format!("{KEYLESS}{partition:x}").into()
}

/// Returns the partition of a result of [`keyless`].
#[must_use]
pub fn keyless_partition(key: &[u8]) -> Option<u64> {
    u64::from_str_radix(std::str::from_utf8(key).ok()?.strip_prefix(KEYLESS)?, 16).ok()
}
