//! Settings of the in-memory broker.

use std::time::Duration;

use aftercommit_core::Delay;

/// What moves the broker's [`Clock`](crate::Clock).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Time {
    /// Only [`Clock::advance`](crate::Clock::advance).
    Virtual,
    /// Tokio's clock as well.
    Real,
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
