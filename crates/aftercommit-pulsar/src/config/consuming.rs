//! Settings of sources.

use std::time::Duration;

use aftercommit_core::driver::settings::between;
use aftercommit_core::{ConfigError, Subscription};

use super::{Config, SubscriptionType};

impl Config {
    /// Sets the subscription type (default [`SubscriptionType::Failover`], or `Shared` for an unordered subscription).
    #[must_use]
    pub const fn with_subscription_type(mut self, kind: SubscriptionType) -> Self {
        self.subscription_type = Some(kind);
        self
    }

    /// The type that the configuration or the subscription asks for, if either does.
    pub(crate) fn requested_type(&self, subscription: &Subscription) -> Option<SubscriptionType> {
        self.subscription_type.or(subscription.requires_order.then_some(SubscriptionType::Failover))
    }

    /// Sets the subscription name (default: the consumer's name).
    ///
    /// **Two consumers in one subscription each receive only part of the messages.** Use this to adopt an existing
    /// subscription, with one consumer per configuration. The retry and dead-letter topics keep their own
    /// subscriptions.
    #[must_use]
    pub fn with_subscription(mut self, name: impl Into<String>) -> Self {
        self.subscription = Some(name.into());
        self
    }

    /// Sets the timeout for closing a source, including its last acknowledgements (default 10 s).
    ///
    /// # Errors
    /// Fails below 1 ms and above 24 h.
    pub fn with_close_within(mut self, longest: Duration) -> Result<Self, ConfigError> {
        self.close_within = between(longest, "the close timeout in milliseconds", 1, 86_400_000)?;
        Ok(self)
    }

    /// Sets the maximum delay for which a released delivery is held in the client (default 10 min).
    ///
    /// # Errors
    /// [`ConfigError::Zero`].
    pub fn with_longest_hold(mut self, longest: Duration) -> Result<Self, ConfigError> {
        self.longest_hold = between(longest, "the longest hold in milliseconds", 1, usize::MAX)?;
        Ok(self)
    }

    /// Sets how long a chunk may be the oldest unacknowledged entry before its message is read directly from the topic
    /// (default 30 s). If a chunk is still missing after the same time again, health reports the message as incomplete.
    ///
    /// # Errors
    /// Fails below 100 ms and above 1 h.
    pub fn with_chunk_timeout(mut self, timeout: Duration) -> Result<Self, ConfigError> {
        self.chunk_timeout = between(timeout, "the chunk timeout in milliseconds", 100, 3_600_000)?;
        Ok(self)
    }

    /// Consumes a source topic that **loses messages**, with a warning instead of a refusal (default `false`): one that is
    /// non-persistent, evicts its backlog, or is deleted while idle. The retry and dead-letter topics must still be safe.
    #[must_use]
    pub const fn with_accept_message_loss(mut self, accept: bool) -> Self {
        self.accept_message_loss = accept;
        self
    }

    /// Sets how often an idle connection is probed for liveness (default 2 s).
    ///
    /// # Errors
    /// Fails below 10 ms and above 1 h.
    pub fn with_probe(mut self, interval: Duration) -> Result<Self, ConfigError> {
        self.probe = between(interval, "the probe interval in milliseconds", 10, 3_600_000)?;
        Ok(self)
    }
}
