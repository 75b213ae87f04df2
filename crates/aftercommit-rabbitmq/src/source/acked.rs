//! Decides which acknowledgements may share a frame.
//!
//! A frame with `multiple` covers every lower tag of its channel, including deliveries that we have not read. So it is used only if each
//! of those tags is recorded here as acknowledged.

use std::collections::BTreeMap;

/// A channel's acknowledged tags, as the first and last of each run. Unacknowledged deliveries separate the runs, so the prefetch bounds
/// their number.
#[derive(Debug, Default)]
pub(super) struct Acked(BTreeMap<u64, u64>);

impl Acked {
    pub(super) fn insert(&mut self, tag: u64) {
        let last = self.0.remove(&tag.saturating_add(1)).unwrap_or(tag);
        match self.0.range_mut(..tag).next_back() {
            Some((_, end)) if *end == tag - 1 => *end = last,
            _ => drop(self.0.insert(tag, last)),
        }
    }

    /// Every tag up to this one is acknowledged. Tags start at 1.
    pub(super) fn prefix(&self) -> u64 {
        self.0.get(&1).copied().unwrap_or(0)
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn prefix_ends_before_the_lowest_unacknowledged_tag(mut unacked in Just(Vec::from_iter(1..=40_u64)).prop_shuffle()) {
            let mut acked = Acked::default();
            while let Some(tag) = unacked.pop() {
                acked.insert(tag);
                prop_assert_eq!(acked.prefix(), unacked.iter().min().map_or(40, |lowest| lowest - 1));
                prop_assert!(acked.0.len() <= unacked.len() + 1);
            }
        }
    }
}
