//! Decides which deliveries to republish so that republishing does not reorder the queue.
//!
//! A copy goes to the end of the queue, so everything that is newer must follow it there. Each copy has the generation of its
//! original plus one. Sorted by descending generation, then by position, the messages are always in the order of their first
//! publish: a delivery is next if the queue holds no higher generation, and is republished otherwise.

use std::collections::{BTreeMap, VecDeque};

use crate::message::CopyMark;

/// The maximum number of messages that one session republishes only to keep the order.
pub(super) const MAX_REPUBLISHED: u32 = 100_000;

/// What one session knows about the copies in its queue.
#[derive(Debug)]
pub(super) struct Order {
    next_id: u64,
    /// Our copies that have not been delivered yet, in queue order.
    expected: VecDeque<CopyMark>,
    /// How many of them each generation has.
    generations: BTreeMap<u32, u32>,
    /// The highest generation that an earlier session was handling, until one of our copies has passed the whole queue.
    inherited: u32,
    /// How many more messages may be republished to keep the order.
    budget: u32,
}

impl Order {
    /// `first_id` must be random, so that other sessions' copies are not taken for ours.
    pub(super) const fn new(first_id: u64) -> Self {
        Self {
            next_id: first_id,
            expected: VecDeque::new(),
            generations: BTreeMap::new(),
            inherited: 0,
            budget: MAX_REPUBLISHED,
        }
    }

    /// Records a delivery. Returns whether older messages are still in the queue.
    pub(super) fn is_early(&mut self, mark: Option<CopyMark>, is_redelivered: bool) -> bool {
        if let Some(mark) = mark {
            self.received(mark, is_redelivered);
        }
        let highest = self.generations.last_key_value().map_or(0, |(generation, _)| *generation);
        self.is_kept() && generation(mark) < highest.max(self.inherited)
    }

    fn received(&mut self, mark: CopyMark, is_redelivered: bool) {
        let offset = self.expected.front().map(|first| mark.id.wrapping_sub(first.id));
        match offset {
            Some(0) => {
                self.expected.pop_front();
                self.inherited = 0;
                match self.generations.get_mut(&mark.generation) {
                    Some(count @ 2..) => *count -= 1,
                    _ => drop(self.generations.remove(&mark.generation)),
                }
            }
            // Another consumer has received the copies before this one, so the queue has no order to keep.
            Some(offset) if offset < self.expected.len() as u64 => self.abandon(),
            _ if is_redelivered => self.inherited = self.inherited.max(mark.generation),
            _ => {}
        }
    }

    /// Records that a delivery is republished, and returns the mark of its copy.
    pub(super) fn republish(&mut self, original: Option<CopyMark>) -> CopyMark {
        let copy = CopyMark { id: self.next_id, generation: generation(original).saturating_add(1) };
        self.next_id = self.next_id.wrapping_add(1);
        if self.budget > 1 {
            self.budget -= 1;
            self.expected.push_back(copy);
            *self.generations.entry(copy.generation).or_default() += 1;
        } else {
            self.abandon();
        }
        copy
    }

    /// From now on no delivery is early.
    pub(super) fn abandon(&mut self) {
        *self = Self { budget: 0, ..Self::new(self.next_id) };
    }

    pub(super) const fn is_kept(&self) -> bool {
        self.budget > 0
    }

    /// Whether copies of ours are still in the queue.
    pub(super) fn expects_copies(&self) -> bool {
        !self.expected.is_empty()
    }
}

fn generation(mark: Option<CopyMark>) -> u32 {
    mark.map_or(0, |mark| mark.generation)
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    const WINDOW: usize = 4;

    #[derive(Clone, Copy, Debug)]
    enum Step {
        Publish,
        Deliver,
        Acknowledge,
        Restart,
    }

    #[derive(Clone, Copy)]
    struct Stored {
        number: usize,
        deliveries: u32,
        mark: Option<CopyMark>,
    }

    /// A quorum queue with one consumer.
    struct Model {
        ready: VecDeque<Stored>,
        unacked: VecDeque<Stored>,
        handled: Vec<usize>,
        order: Order,
    }

    impl Model {
        fn deliver(&mut self) {
            let Some(stored) = (self.unacked.len() < WINDOW).then(|| self.ready.pop_front()).flatten() else {
                return;
            };
            if self.order.is_early(stored.mark, stored.deliveries > 0) || stored.deliveries >= 2 {
                let mark = Some(self.order.republish(stored.mark));
                self.ready.push_back(Stored { deliveries: 0, mark, ..stored });
            } else {
                self.unacked.push_back(stored);
            }
        }

        fn acknowledge(&mut self) {
            self.handled.extend(self.unacked.pop_front().map(|stored| stored.number));
        }

        fn restart(&mut self, first_id: u64) {
            // As a graceful close does: the next session must find the highest generation first.
            while self.unacked.is_empty() && !self.ready.is_empty() {
                self.deliver();
            }
            while let Some(stored) = self.unacked.pop_back() {
                assert!(stored.deliveries < 2, "a delivery limit of 2 drops message {}", stored.number);
                self.ready.push_front(Stored { deliveries: stored.deliveries + 1, ..stored });
            }
            self.order = Order::new(first_id);
        }
    }

    proptest! {
        #[test]
        fn restarts_and_concurrent_publishes_keep_the_order(steps in prop::collection::vec(prop_oneof![
            3 => Just(Step::Publish), 8 => Just(Step::Deliver), 1 => Just(Step::Acknowledge), 2 => Just(Step::Restart),
        ], 0..400)) {
            let mut model =
                Model { ready: VecDeque::new(), unacked: VecDeque::new(), handled: Vec::new(), order: Order::new(u64::MAX) };
            let mut published = 0;
            for (index, step) in (1..).zip(steps) {
                match step {
                    Step::Publish => {
                        model.ready.push_back(Stored { number: published, deliveries: 0, mark: None });
                        published += 1;
                    }
                    Step::Deliver => model.deliver(),
                    Step::Acknowledge => model.acknowledge(),
                    Step::Restart => model.restart(index << 32),
                }
            }
            while !model.ready.is_empty() || !model.unacked.is_empty() {
                model.deliver();
                model.acknowledge();
            }
            prop_assert_eq!(model.handled, (0..published).collect::<Vec<_>>());
            prop_assert!(model.order.is_kept() && !model.order.expects_copies());
        }
    }

    #[test]
    fn a_copy_that_another_consumer_received_ends_the_republishing() {
        let mut order = Order::new(7);
        let [_, second] = [(); 2].map(|()| order.republish(None));
        assert!(order.is_early(None, false));
        assert!(!order.is_early(Some(second), false));
        assert!(!order.is_early(None, false));
    }

    #[test]
    fn a_queue_that_never_runs_empty_is_not_republished_for_ever() {
        let mut order = Order::new(0);
        let mut republished = 0;
        while republished == 0 || order.is_early(None, false) {
            order.republish(None);
            republished += 1;
        }
        assert_eq!(republished, MAX_REPUBLISHED);
    }

    #[test]
    fn a_forged_generation_costs_one_copy() {
        let mut order = Order::new(0);
        assert!(!order.is_early(Some(CopyMark { id: 99, generation: u32::MAX }), true));
        assert!(order.is_early(None, false));
        let copy = order.republish(None);
        assert!(!order.is_early(Some(copy), false));
    }
}
