//! Publish order per destination.

use std::collections::BTreeMap;

/// The order in which one aggregate's events are published to one destination.
///
/// Except with [`None`](Self::None), an aggregate's events without a sequence are published in insertion order, without waiting
/// for confirmations. One that is refused is retried without blocking the others. Events without an aggregate are unordered.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub enum Order {
    /// In sequence, one at a time: each waits for the confirmation of the one before. An event that cannot be published
    /// blocks only the later events of its aggregate, until it is published or discarded.
    #[default]
    Strict,
    /// In sequence, without waiting for confirmations; the broker keeps the order within one partition, queue or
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

#[cfg(test)]
mod tests {
    use super::*;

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
