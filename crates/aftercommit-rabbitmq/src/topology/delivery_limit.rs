//! How often a quorum queue delivers a message before it drops it.

/// A queue's delivery limit.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct DeliveryLimit {
    /// The highest delivery count at which a message is still delivered. `None`: no limit.
    pub(crate) max: Option<i64>,
    /// `false` if a policy that cannot be seen may set another limit.
    pub(crate) is_certain: bool,
}

impl DeliveryLimit {
    pub(crate) const NONE: Self = Self { max: None, is_certain: true };

    /// Whether a message with this delivery count must be replaced by a copy. A limit above 2 leaves one delivery for a process
    /// that is killed while it copies.
    pub(crate) fn is_near(self, count: i64) -> bool {
        self.max.is_some_and(|max| count >= if max > 2 { max - 1 } else { max })
    }
}
