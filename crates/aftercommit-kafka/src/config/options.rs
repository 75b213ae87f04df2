/// The SASL authentication mechanism.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Sasl {
    /// PLAIN. Sends the password itself, so it needs TLS or the property `security.protocol=sasl_plaintext`.
    #[default]
    Plain,
    /// SCRAM-SHA-256.
    ScramSha256,
    /// SCRAM-SHA-512.
    ScramSha512,
}

impl Sasl {
    pub(crate) const fn as_str(self) -> &'static str {
        match self {
            Self::Plain => "PLAIN",
            Self::ScramSha256 => "SCRAM-SHA-256",
            Self::ScramSha512 => "SCRAM-SHA-512",
        }
    }
}

/// The partition assignment strategy. All members of a group must use the same one.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Assignor {
    /// A rebalance pauses only the partitions that move.
    #[default]
    CooperativeSticky,
    /// A rebalance pauses every partition. Each member gets a contiguous range.
    Range,
}

/// Where a new group starts. A group whose committed offset is out of range always continues at the oldest record.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Start {
    /// At the oldest retained record.
    #[default]
    Earliest,
    /// At the end of each partition, which is committed when the partition is first assigned. Partitions added later are read
    /// from their beginning.
    Latest,
}

/// The compression codec for published records. The broker stores them compressed, so every consumer must support it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Compression {
    /// No compression.
    #[default]
    None,
    /// gzip: small and slow.
    Gzip,
    /// Snappy: fast.
    Snappy,
    /// LZ4: fast.
    Lz4,
    /// Zstandard: small, and faster than gzip.
    Zstd,
}

impl Compression {
    pub(crate) const fn as_str(self) -> &'static str {
        match self {
            Self::None => "none",
            Self::Gzip => "gzip",
            Self::Snappy => "snappy",
            Self::Lz4 => "lz4",
            Self::Zstd => "zstd",
        }
    }
}
