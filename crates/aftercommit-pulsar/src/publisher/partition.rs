//! Selects the partition for a message.

use std::sync::atomic::{AtomicU32, Ordering};

#[derive(Debug, Default)]
pub(super) struct Partitioner {
    next: AtomicU32,
}

impl Partitioner {
    /// Hashes the key as the Java client does by default, or uses round robin without a key. Returns `None` for a
    /// non-partitioned topic.
    pub(super) fn choose(&self, key: Option<&str>, partitions: u32) -> Option<u32> {
        if partitions == 0 {
            return None;
        }
        let number = key.map_or_else(|| self.next.fetch_add(1, Ordering::Relaxed), java_hash);
        Some(number % partitions)
    }
}

/// `JavaStringHash`: Java's `String.hashCode` over UTF-16, without the sign bit. A binary key is hashed in its base64
/// form.
fn java_hash(key: &str) -> u32 {
    let hash = key.encode_utf16().fold(0_u32, |hash, unit| hash.wrapping_mul(31).wrapping_add(unit.into()));
    hash & 0x7fff_ffff
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn key_hash_matches_the_java_client() {
        // "…".hashCode() & Integer.MAX_VALUE
        for (key, hash) in [
            ("", 0),
            ("a", 97),
            ("order-1001", 708_180_863),
            ("polygenelubricants", 0),
            ("größe", 98_762_257),
            ("🦀", 1_772_802),
        ] {
            assert_eq!(java_hash(key), hash, "{key}");
        }
    }

    #[test]
    fn keys_keep_their_partition_and_keyless_messages_go_round_robin() {
        let partitioner = Partitioner::default();
        assert_eq!(partitioner.choose(Some("a"), 0), None);
        assert_eq!((partitioner.choose(Some("a"), 4), partitioner.choose(Some("a"), 4)), (Some(1), Some(1)));
        let turns: Vec<_> = (0..6).map(|_| partitioner.choose(None, 3).unwrap()).collect();
        assert_eq!(turns, [0, 1, 2, 0, 1, 2]);
    }
}
