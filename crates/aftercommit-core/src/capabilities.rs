//! The guarantees that a broker provides. The consumer branches on these, never on a broker's name.

use std::time::Duration;

use crate::acker::Settled;

/// The guarantees that a source provides. The conformance suites verify each field.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Capabilities {
    /// The broker's name, as used in logs and the `product` metric label.
    pub product: &'static str,
    /// The strongest result that [`Acker::ack`](crate::Acker::ack) can return.
    pub settled: Settled,
    /// How the broker tracks settled messages.
    pub settlement: Settlement,
    /// The delivery order.
    pub order: Order,
    /// How precise [`Redelivered`](crate::Redelivered) is.
    pub hint: Hint,
    /// Where a message waits when it is released with a delay.
    pub delay: Delay,
    /// The maximum number of unsettled deliveries: the subscription's prefetch, or else the broker crate's default.
    pub prefetch: usize,
    /// The subscription's [memory budget](crate::driver::budget), if it has one and the source enforces it.
    pub memory_budget: Option<usize>,
    /// Whether every message has a position from which an [id](crate::IdSource::Position) can be derived.
    pub has_positions: bool,
}

impl Capabilities {
    /// Creates the weakest capabilities. A broker crate then sets the fields that it can improve on.
    #[must_use]
    pub const fn new(product: &'static str, prefetch: usize) -> Self {
        Self {
            product,
            settled: Settled::Staged,
            settlement: Settlement::Each,
            order: Order::None,
            hint: Hint::Never,
            delay: Delay::Held { longest: Duration::ZERO },
            prefetch,
            memory_budget: None,
            has_positions: false,
        }
    }
}

/// How precisely a source reports redeliveries.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Hint {
    /// Always `Unknown`.
    Never,
    /// `No` for a message that cannot have been delivered before, `Yes` if this client delivered it before, otherwise
    /// `Unknown`.
    FirstTime,
    /// Always `No` or `Yes`.
    Always,
}

/// How the broker tracks settled messages.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Settlement {
    /// Individually, in any order.
    Each,
    /// By one position per partition. A settlement stays [`Settled::Staged`] until all earlier messages of its
    /// partition are settled; if the source ends before then, the message is redelivered.
    UpTo,
}

/// The order in which a source delivers messages, as long as none is released for redelivery.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Order {
    /// No order is guaranteed.
    None,
    /// Messages with the same key arrive in publish order.
    PerKey,
    /// All messages arrive in publish order, provided that one process consumes the source.
    PerSource,
}

/// Where a message waits when it is released with a delay.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Delay {
    /// In the client, unsettled. It occupies a prefetch slot and is redelivered early if the connection ends.
    Held {
        /// The longest delay that the broker tolerates for an unsettled delivery.
        longest: Duration,
    },
    /// At the broker, until it is due.
    Native {
        /// The longest delay.
        longest: Duration,
    },
}

impl Delay {
    /// Returns the longest delay with which a message can be released.
    #[must_use]
    pub const fn longest(self) -> Duration {
        match self {
            Self::Held { longest } | Self::Native { longest } => longest,
        }
    }
}
