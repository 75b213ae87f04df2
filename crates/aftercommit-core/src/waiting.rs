//! A delivery buffer for sources that hold released messages in the client.

use std::collections::{BTreeMap, VecDeque};

/// A queue of items that are ready, in order, and of items that are held until they are due. `I` is the caller's
/// instant type.
#[derive(Debug)]
pub struct Waiting<T, I> {
    ready: VecDeque<T>,
    held: BTreeMap<HeldKey<I>, T>,
    counter: u64,
}

/// Ordered by due time; the number keeps items with the same time distinct and in order.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
struct HeldKey<I> {
    due: I,
    number: u64,
}

impl<T, I> Default for Waiting<T, I> {
    fn default() -> Self {
        Self { ready: VecDeque::new(), held: BTreeMap::new(), counter: 0 }
    }
}

impl<T, I: Copy + Ord> Waiting<T, I> {
    /// Appends an item that is ready now.
    pub fn put(&mut self, item: T) {
        self.ready.push_back(item);
    }

    /// Holds an item until `due`.
    pub fn hold(&mut self, item: T, due: I) {
        self.held.insert(HeldKey { due, number: self.counter }, item);
        self.counter += 1;
    }

    /// Returns the number of ready items.
    #[must_use]
    pub fn ready(&self) -> usize {
        self.ready.len()
    }

    /// Removes up to `max` items, starting with held items that are due.
    ///
    /// # Errors
    /// If nothing is available now, returns the time at which the next held item is due, if any.
    pub fn take(&mut self, max: usize, now: I) -> Result<Vec<T>, Option<I>> {
        self.take_admitted(max, max, now, |_| true)
    }

    /// Like [`take`](Self::take), but removes at most `fresh` ready items, and stops at the first for which `admit` returns
    /// `false`. Held items already occupy a prefetch slot.
    ///
    /// # Errors
    /// As [`take`](Self::take).
    pub fn take_admitted(
        &mut self,
        max: usize,
        fresh: usize,
        now: I,
        mut admit: impl FnMut(&mut T) -> bool,
    ) -> Result<Vec<T>, Option<I>> {
        let mut items = Vec::new();
        while items.len() < max {
            let Some(entry) = self.held.first_entry().filter(|entry| entry.key().due <= now) else { break };
            items.push(entry.remove());
        }
        let candidates = self.ready.iter_mut().take(fresh.min(max - items.len()));
        let fresh = candidates.map_while(|item| admit(item).then_some(())).count();
        items.extend(self.ready.drain(..fresh));
        if items.is_empty() { Err(self.held.keys().next().map(|key| key.due)) } else { Ok(items) }
    }

    /// Keeps only the items for which `keep` returns `true`.
    pub fn retain(&mut self, keep: impl Fn(&T) -> bool) {
        self.ready.retain(&keep);
        self.held.retain(|_, item| keep(item));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn due_items_come_first_in_due_order() {
        let mut waiting = Waiting::default();
        waiting.put("a");
        waiting.hold("later", 20);
        waiting.hold("x", 10);
        waiting.hold("y", 10);
        assert_eq!(waiting.take(9, 9), Ok(vec!["a"]));
        assert_eq!(waiting.take(9, 9), Err(Some(10)));
        waiting.put("b");
        assert_eq!(waiting.take(2, 10), Ok(vec!["x", "y"]));
        assert_eq!(waiting.take(9, 10), Ok(vec!["b"]));
        assert_eq!(waiting.take(9, 10), Err(Some(20)));
        assert_eq!(waiting.take(9, 20), Ok(vec!["later"]));
        assert_eq!(waiting.take(9, 20), Err(None));
    }

    #[test]
    fn held_items_do_not_count_as_fresh() {
        let mut waiting = Waiting::default();
        waiting.put("a");
        waiting.put("b");
        waiting.hold("x", 1);
        assert_eq!(waiting.take_admitted(9, 0, 0, |_| true), Err(Some(1)));
        assert_eq!(waiting.take_admitted(9, 1, 1, |_| true), Ok(vec!["x", "a"]));
        assert_eq!(waiting.ready(), 1);
        assert_eq!(waiting.take_admitted(9, 0, 1, |_| true), Err(None));
    }

    #[test]
    fn retain_filters_ready_and_held_items() {
        let mut waiting = Waiting::default();
        waiting.put(1);
        waiting.put(2);
        waiting.hold(3, 0);
        waiting.hold(4, 0);
        waiting.retain(|item| item % 2 == 0);
        assert_eq!(waiting.take(9, 0), Ok(vec![4, 2]));
    }
}
