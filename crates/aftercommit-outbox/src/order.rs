//! Publish order per destination.

use std::collections::BTreeMap;

/// The order in which one aggregate's events are published to one destination.
///
/// An aggregate's events have one order: that of their insertion, except that an event with a sequence also waits for those with a
/// lower one. Events without an aggregate are unordered.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub enum Order {
    /// In order, one at a time: each waits for the confirmation of the one before. An event that cannot be published
    /// blocks only the later events of its aggregate, until it is published or discarded.
    #[default]
    Strict,
    /// In order, without waiting for confirmations; the broker keeps the order within one partition, queue or
    /// channel. Faster for aggregates with many events. If one is refused or unconfirmed, those in flight with it
    /// overtake it; later ones wait as with [`Strict`](Self::Strict).
    Partition,
    /// Concurrently, as they become due. Consumers can compare sequence numbers to find the newest.
    None,
}

/// A default [`Order`] with overrides per destination.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Orders {
    default: Order,
    overrides: BTreeMap<String, Order>,
}

impl Orders {
    /// Uses the same order for every destination.
    #[must_use]
    pub const fn all(order: Order) -> Self {
        Self { default: order, overrides: BTreeMap::new() }
    }

    /// Overrides the order for one exchange or topic.
    #[must_use]
    pub fn with(mut self, destination: impl Into<String>, order: Order) -> Self {
        self.overrides.insert(destination.into(), order);
        self
    }

    /// Takes the default and the overrides of `later`, and keeps its own other overrides.
    pub(crate) fn updated(mut self, later: Self) -> Self {
        self.default = later.default;
        self.overrides.extend(later.overrides);
        self
    }

    /// Returns the order for a destination.
    #[must_use]
    pub fn of(&self, destination: &str) -> Order {
        self.overrides.get(destination).copied().unwrap_or(self.default)
    }

    /// Returns `true` if the default order preserves sequences.
    #[must_use]
    pub fn is_usually_kept(&self) -> bool {
        self.default != Order::None
    }

    /// Returns the destinations that differ from the default in whether they preserve sequences.
    #[must_use]
    pub fn exceptions(&self) -> Vec<&str> {
        let differs = |order: Order| (order != Order::None) != self.is_usually_kept();
        self.overrides.iter().filter(|(_, order)| differs(**order)).map(|(name, _)| name.as_str()).collect()
    }
}

/// An unpublished event of one aggregate and destination.
#[derive(Clone, Copy, Debug)]
pub struct Queued<P> {
    /// Any value that grows in insertion order.
    pub position: P,
    /// The event's sequence number.
    pub sequence: Option<i64>,
}

/// Returns the positions of one aggregate's events to one destination, in the order in which they are published.
///
/// The next event is always the one that was inserted first, of the event with the lowest sequence and the first without a sequence.
/// So there is a next event whatever the sequences are, and publishing it does not change the order of the others.
#[must_use]
pub fn publish_order<P: Copy + Ord>(mut events: Vec<Queued<P>>) -> Vec<P> {
    events.sort_unstable_by_key(|event| (event.sequence, event.position));
    let (unsequenced, sequenced) = events.split_at(events.partition_point(|event| event.sequence.is_none()));
    let mut unsequenced = unsequenced.iter().map(|event| event.position).peekable();
    let mut order = Vec::with_capacity(events.len());
    for event in sequenced {
        while let Some(earlier) = unsequenced.next_if(|position| *position < event.position) {
            order.push(earlier);
        }
        order.push(event.position);
    }
    order.extend(unsequenced);
    order
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn publish_order_is_insertion_order_except_for_lower_sequences() {
        let order = |sequences: &[Option<i64>]| {
            let events =
                sequences.iter().enumerate().map(|(position, &sequence)| Queued { position, sequence });
            publish_order(events.collect())
        };
        assert_eq!(order(&[None, Some(1), None, None, Some(2), None]), [0, 1, 2, 3, 4, 5]);
        assert_eq!(order(&[Some(2), None, Some(1), None, Some(3)]), [1, 2, 0, 3, 4]);
        assert_eq!(order(&[Some(3), Some(1), None, Some(2)]), [1, 2, 3, 0]);
    }

    #[test]
    fn exceptions_differ_from_the_default_in_preserving_sequences() {
        let orders =
            Orders::default().with("a", Order::None).with("b", Order::Strict).with("c", Order::Partition);
        assert!(orders.is_usually_kept());
        assert_eq!(orders.exceptions(), ["a"]);
        assert_eq!(
            [orders.of("a"), orders.of("c"), orders.of("d")],
            [Order::None, Order::Partition, Order::Strict]
        );
        let orders = Orders::all(Order::None).with("a", Order::None).with("c", Order::Partition);
        assert!(!orders.is_usually_kept());
        assert_eq!(orders.exceptions(), ["c"]);
    }
}
