/// How a subscription distributes messages among its consumers, which must all use the same type.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum SubscriptionType {
    /// Any consumer can receive any message. There is no ordering.
    #[default]
    Shared,
    /// Messages with the same key go to one consumer, in order. Producers must batch by key or not at all.
    KeyShared,
    /// Each partition has one active consumer and the others stand by. Messages with the same key stay in order.
    Failover,
    /// Only one consumer can connect.
    Exclusive,
}

impl SubscriptionType {
    /// The name used by the REST API.
    pub(crate) const fn as_str(self) -> &'static str {
        match self {
            Self::Shared => "Shared",
            Self::KeyShared => "Key_Shared",
            Self::Failover => "Failover",
            Self::Exclusive => "Exclusive",
        }
    }
}

/// The compression of published messages, which every consumer must support.
///
/// Snappy is not offered, because the client library writes a format that other clients cannot read.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Compression {
    /// No compression.
    #[default]
    None,
    /// LZ4: fast.
    Lz4,
    /// zlib: compact but slow.
    Zlib,
    /// Zstandard: compact, and faster than zlib.
    Zstd,
}
