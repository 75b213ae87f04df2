//! The ids, keys and bodies of messages.

use std::sync::LazyLock;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Instant;

use aftercommit_core::Message;

/// The default size of a body, in bytes.
pub(crate) const DEFAULT_SIZE: usize = 200;

static SIZE: AtomicUsize = AtomicUsize::new(DEFAULT_SIZE);

/// Sets the size of every later [`body`]. It must leave room for the 8-byte timestamp.
pub(crate) fn set_size(bytes: usize) {
    SIZE.store(bytes, Ordering::Relaxed);
}

/// Ids are not sequential, as in practice, so that the index does not benefit from their order.
pub(crate) fn id(number: u32) -> String {
    format!("{:016x}-{number:08x}", mixed(number))
}

/// The inverse of [`id`].
pub(crate) fn number(id: &str) -> Option<u32> {
    u32::from_str_radix(id.split_once('-')?.1, 16).ok()
}

/// One of `keys` evenly distributed keys; `None` if `keys` is 0.
pub(crate) fn key(number: u32, keys: u32) -> Option<String> {
    let key = mixed(number).checked_rem(u64::from(keys))?;
    Some(format!("key-{key}"))
}

fn mixed(number: u32) -> u64 {
    let mixed = u64::from(number).wrapping_add(1).wrapping_mul(0x9e37_79b9_7f4a_7c15);
    mixed ^ (mixed >> 32)
}

static START: LazyLock<Instant> = LazyLock::new(Instant::now);

/// A body that starts with the current time.
pub(crate) fn body() -> Vec<u8> {
    let now = u64::try_from(START.elapsed().as_nanos()).unwrap_or(u64::MAX);
    let mut body = vec![b'x'; SIZE.load(Ordering::Relaxed)];
    body[..8].copy_from_slice(&now.to_le_bytes());
    body
}

/// The message with this number, without a key.
pub(crate) fn message(number: u32) -> Message {
    Message::new(body()).with_id(id(number))
}

/// The timestamp in a body.
pub(crate) fn sent_at(body: &[u8]) -> u64 {
    body.first_chunk().copied().map_or(0, u64::from_le_bytes)
}

/// Converts an instant to the clock of [`sent_at`].
pub(crate) fn clock(moment: Instant) -> u64 {
    u64::try_from(moment.saturating_duration_since(*START).as_nanos()).unwrap_or(u64::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keys_have_the_requested_cardinality_and_ids_are_unique() {
        let keys: std::collections::HashSet<_> = (0..10_000).filter_map(|number| key(number, 100)).collect();
        assert_eq!(keys.len(), 100);
        assert_eq!(key(1, 0), None);
        let ids: std::collections::HashSet<_> = (0..10_000).map(id).collect();
        assert_eq!(ids.len(), 10_000);
    }
}
