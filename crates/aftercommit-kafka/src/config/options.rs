/// How the client proves who it is.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Sasl {
    /// User name and password as they are: with TLS only.
    #[default]
    Plain,
    /// A proof of the password, hashed with SHA-256.
    ScramSha256,
    /// A proof of the password, hashed with SHA-512.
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

/// How partitions are spread over the members of a group. All members must have the same.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Assignor {
    /// Only the partitions that move stop for a rebalance.
    #[default]
    CooperativeSticky,
    /// Every partition stops for a rebalance; neighbours are members of one topic's numbering.
    Range,
}

/// Where a new group begins. A group whose committed offset is out of range continues at the oldest record in either case.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Start {
    /// At the oldest message there is: nothing is left out.
    #[default]
    Earliest,
    /// At the end of each partition, which is committed when the partition is first assigned. Partitions added later are read
    /// from their beginning.
    Latest,
}

/// How what is published is compressed. The broker keeps it so, and every reader must know the method.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Compression {
    /// Not at all.
    #[default]
    None,
    /// Small and slow.
    Gzip,
    /// Fast.
    Snappy,
    /// Fast.
    Lz4,
    /// Small, and faster than gzip.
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
