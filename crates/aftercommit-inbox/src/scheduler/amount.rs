//! A number of deliveries and their size, which the prefetch and the memory budget limit.

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Amount {
    pub(super) count: usize,
    pub(super) bytes: usize,
}

impl Amount {
    /// Adds one delivery of this size.
    pub(super) const fn plus_one(self, bytes: usize) -> Self {
        Self { count: self.count + 1, bytes: self.bytes + bytes }
    }
}
