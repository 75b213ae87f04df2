/// How a topic's messages are shared out among the members of a subscription. All members must have the same.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum SubscriptionType {
    /// Each message to any member: no order.
    #[default]
    Shared,
    /// Messages of a key to one member, in order. Who publishes must not batch, or batch by key.
    KeyShared,
    /// One member has a partition, others stand by: messages of a key in order.
    Failover,
    /// One member only; a second one is refused.
    Exclusive,
}

impl SubscriptionType {
    /// As the REST API writes it.
    pub(crate) const fn as_str(self) -> &'static str {
        match self {
            Self::Shared => "Shared",
            Self::KeyShared => "Key_Shared",
            Self::Failover => "Failover",
            Self::Exclusive => "Exclusive",
        }
    }
}

/// How what is published is compressed. Every reader must know the method. Snappy is left out: the client library writes
/// a form of it that other clients do not read.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Compression {
    /// Not at all.
    #[default]
    None,
    /// Fast.
    Lz4,
    /// Small and slow.
    Zlib,
    /// Small, and faster than zlib.
    Zstd,
}
