//! In which order events leave.

use std::collections::BTreeMap;

/// In which order the events of one aggregate leave for one destination. Events without a sequence have none, whatever is
/// said here.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub enum Order {
    /// By their sequence, one at a time: the next leaves when the broker has confirmed the one before. One that cannot leave
    /// holds up the later ones of its own aggregate and no others, until it has left or is discarded.
    #[default]
    Strict,
    /// By their sequence, many at a time: they are handed to the product one after the other without waiting for answers, and
    /// it keeps them in order where they have one partition, queue or channel. Faster where an aggregate has many events. When
    /// one is refused or has no answer, those that were under way with it are ahead of it; all others wait for it as with
    /// [`Strict`](Self::Strict).
    Partition,
    /// Whichever is due first, many at a time. Consumers tell by the sequence which is newer.
    None,
}

/// The order at each destination: one for most, and exceptions from it.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Orders {
    default: Order,
    overrides: BTreeMap<String, Order>,
}

impl Orders {
    /// The same order everywhere.
    #[must_use]
    pub const fn all(order: Order) -> Self {
        Self { default: order, overrides: BTreeMap::new() }
    }

    /// Sets the order of one destination, by its name: exchange or topic.
    #[must_use]
    pub fn with(mut self, destination: impl Into<String>, order: Order) -> Self {
        self.overrides.insert(destination.into(), order);
        self
    }

    /// The order at a destination.
    #[must_use]
    pub fn of(&self, destination: &str) -> Order {
        self.overrides.get(destination).copied().unwrap_or(self.default)
    }

    /// Whether sequences are kept where nothing else is said.
    #[must_use]
    pub fn is_usually_kept(&self) -> bool {
        self.default != Order::None
    }

    /// The destinations where it is the other way round.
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
    fn exceptions_are_where_sequences_are_kept_and_usually_not_or_the_other_way_round() {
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
