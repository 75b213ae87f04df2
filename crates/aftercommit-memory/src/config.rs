//! Settings of the in-memory broker.

use std::time::Duration;

use aftercommit_core::{Delay, Settled};

/// What moves the broker's [`Clock`](crate::server::clock::Clock).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Time {
    /// Only [`Clock::advance`](crate::server::clock::Clock::advance).
    Virtual,
    /// Tokio's clock as well.
    Real,
}

/// How a queue is distributed among its sources. The [crate's documentation](crate#distribution) compares the modes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub enum Distribution {
    /// Any source receives the next message. With an ordered subscription, only the oldest source does.
    #[default]
    Competing,
    /// Only the source that has been subscribed longest receives messages, as with RabbitMQ's single active consumer.
    SingleActive,
    /// A hash of the key selects one of this many partitions, each owned by one source, as on Kafka. 0 counts as 1.
    Partitioned(u16),
}

impl Distribution {
    pub(crate) const fn is_partitioned(self) -> bool {
        matches!(self, Self::Partitioned(_))
    }

    pub(crate) const fn has_positions(self) -> bool {
        !matches!(self, Self::SingleActive)
    }

    /// The result of an acknowledgement that is not staged.
    pub(crate) const fn settled(self) -> Settled {
        match self {
            Self::SingleActive => Settled::Sent,
            Self::Competing | Self::Partitioned(_) => Settled::Confirmed,
        }
    }
}

/// Settings of a [`MemoryBroker`](crate::MemoryBroker).
#[derive(Clone, Copy, Debug)]
pub struct Settings {
    /// Where a message waits when it is released with a delay: natively in the queue, or in the client as with RabbitMQ
    /// and Kafka, with retry tiers for longer delays. Default: in the client, for up to 30 minutes.
    pub delay: Delay,
    /// The maximum body size in bytes. Default: 4 MiB.
    pub max_size: usize,
    /// What moves the clock. Default: [`Time::Virtual`].
    pub time: Time,
    /// The publish timeout, on the broker's clock. Default: 30 seconds.
    pub publish_deadline: Duration,
    /// The prefetch of subscriptions that set none. Default: 100.
    pub prefetch: u16,
}

impl Default for Settings {
    fn default() -> Self {
        Self {
            delay: Delay::Held { longest: Duration::from_secs(30 * 60) },
            max_size: 4 * 1024 * 1024,
            time: Time::Virtual,
            publish_deadline: Duration::from_secs(30),
            prefetch: 100,
        }
    }
}
