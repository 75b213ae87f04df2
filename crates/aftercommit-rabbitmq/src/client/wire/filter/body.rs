//! Collects a large body, which lapin then sees as empty.

use std::ops::Range;

use aftercommit_core::driver::budget::Budget;

use super::captured::Raw;

/// Smaller bodies pass through lapin: a prefetch of them is a few megabytes.
const LARGE: usize = 16 << 10;

/// The position of the body's size in a content header frame.
const SIZE: Range<usize> = 11..19;

/// A delivery whose body is still arriving. lapin gets its content header once the body is complete.
pub(super) struct Withheld {
    pub(super) tag: u64,
    header: Vec<u8>,
    raw: Raw,
    size: usize,
    body: Vec<u8>,
    budget: Budget,
}

/// The size that a content header frame announces, if it is large.
pub(super) fn large_size(header: &[u8]) -> Option<usize> {
    let size = u64::from_be_bytes(header.get(SIZE)?.try_into().ok()?);
    usize::try_from(size).ok().filter(|size| *size >= LARGE)
}

impl Withheld {
    /// `size` is the header's [`large_size`].
    pub(super) fn new(tag: u64, mut header: Vec<u8>, raw: Raw, size: usize, budget: Budget) -> Self {
        header[SIZE].fill(0);
        let mut body = Vec::new();
        // Without the reservation, the body grows as it arrives.
        let _ = body.try_reserve_exact(size);
        Self { tag, header, raw, size, body, budget }
    }

    /// Adds the payload of a body frame. Returns whether the body is complete.
    pub(super) fn append(&mut self, payload: &[u8]) -> bool {
        self.body.extend_from_slice(payload);
        self.body.len() >= self.size
    }

    /// Returns the header frame for lapin, and the rest.
    pub(super) fn finish(self) -> (Vec<u8>, Raw) {
        (self.header, Raw { body: Some(self.budget.store(self.body.into())), ..self.raw })
    }
}
