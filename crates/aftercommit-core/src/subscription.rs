//! A consumer's subscription, and configuration errors.

use std::time::Duration;

pub use crate::config_error::ConfigError;
use crate::event_type::EventType;
use crate::identity::ConsumerName;
use crate::retry::RetryPolicy;

/// A binding from an exchange to the source, for brokers that route messages.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Binding {
    /// The exchange that messages are published to.
    pub from: String,
    /// The routing key or pattern.
    pub key: String,
}

impl Binding {
    /// The key that matches every message.
    pub const ALL: &str = "#";

    /// Creates a binding from an exchange, with a routing key or pattern.
    #[must_use]
    pub fn new(from: impl Into<String>, key: impl Into<String>) -> Self {
        Self { from: from.into(), key: key.into() }
    }
}

/// Where a consumer keeps its retries and dead letters.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub enum FailureStorage {
    /// In retry tiers and a dead-letter queue at the broker.
    #[default]
    Broker,
    /// In the inbox's database; see [`Subscription::failures_in_database`].
    Database,
}

/// One consumer's subscription to one source.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Subscription {
    /// The consumer's name.
    pub consumer: ConsumerName,
    /// The queue, topic or table that is read.
    pub source: String,
    /// The maximum number of unsettled deliveries. If `None`, the consumer derives it from its lanes and batch size.
    pub prefetch: Option<u16>,
    /// The bindings that must lead to the source. They are declared and checked with it.
    pub bindings: Vec<Binding>,
    /// The retry policy. Its tiers are declared and checked with the source.
    pub retry: RetryPolicy,
    /// Where retries and dead letters are kept. With [`FailureStorage::Database`], a broker declares and requires only the source
    /// and its bindings, publishes nothing, and still delivers what existing retry tiers hold.
    pub failures: FailureStorage,
    /// After how long the consumer deletes its inbox records. The consumer sets it, and [`Broker::check`](crate::Broker::check)
    /// compares it with how long the broker keeps acknowledged messages.
    pub inbox_retention: Option<Duration>,
    /// How many bytes of messages the source may hold in memory; see [`budget`](crate::budget). The consumer sets it.
    pub memory_budget: Option<usize>,
    /// Whether the inbox shows no message that this consumer has handled. The consumer sets it, for brokers that cannot tell
    /// whether it has a position.
    pub is_new_consumer: bool,
    /// Whether the consumer orders messages that have no key, so that those too can wait for each other. The consumer sets it.
    pub orders_keyless: bool,
    /// Whether each key's order must hold across instances; see [`ordered`](Self::ordered). A broker then declares and opens the
    /// source in its ordered mode, and [`Broker::check`](crate::Broker::check) reports what that lacks.
    pub requires_order: bool,
}

impl Subscription {
    /// Creates a subscription with the default retry policy.
    ///
    /// # Errors
    /// [`ConfigError`] if `consumer` is not a valid [`ConsumerName`] or `source` is empty.
    pub fn new(consumer: impl Into<String>, source: impl Into<String>) -> Result<Self, ConfigError> {
        let source = source.into();
        if source.is_empty() {
            return Err(ConfigError::Empty { what: "the source name" });
        }
        let consumer = ConsumerName::new(consumer)?;
        Ok(Self {
            consumer,
            source,
            prefetch: None,
            bindings: Vec::new(),
            retry: RetryPolicy::default(),
            failures: FailureStorage::Broker,
            inbox_retention: None,
            memory_budget: None,
            is_new_consumer: false,
            orders_keyless: false,
            requires_order: false,
        })
    }

    /// Creates a subscription to every message of a topic, with which a `Service` runs on any broker.
    ///
    /// On a broker that routes messages, the source is the queue `<topic>.<consumer>`, bound to the exchange `<topic>`. On the others,
    /// `Service` reads the topic itself.
    ///
    /// # Errors
    /// [`ConfigError`] if `consumer` is not a valid [`ConsumerName`] or `topic` is empty.
    pub fn topic(consumer: impl Into<String>, topic: impl Into<String>) -> Result<Self, ConfigError> {
        let mut subscription = Self::new(consumer, topic)?;
        let queue = format!("{}.{}", subscription.source, subscription.consumer);
        let topic = std::mem::replace(&mut subscription.source, queue);
        Ok(subscription.with_binding(topic, Binding::ALL))
    }

    /// Handles each key's messages in order, across instances, retries and dead letters.
    ///
    /// It selects the broker's ordered mode, [failures in the database](Self::failures_in_database) and
    /// [blocking dead letters](RetryPolicy::blocking_dead_letters). The messages without a key of one queue or partition count as one
    /// key. If the source cannot keep the order, the consumer refuses to start and names what it lacks.
    #[must_use]
    pub fn ordered(mut self) -> Self {
        self.requires_order = true;
        self.retry = self.retry.blocking_dead_letters();
        self.failures_in_database()
    }

    /// Sets the maximum number of unsettled deliveries.
    ///
    /// # Errors
    /// [`ConfigError::Zero`] for 0, which brokers treat as unlimited and would load the whole queue into memory.
    pub fn with_prefetch(mut self, prefetch: u16) -> Result<Self, ConfigError> {
        if prefetch == 0 {
            return Err(ConfigError::Zero { what: "prefetch" });
        }
        self.prefetch = Some(prefetch);
        Ok(self)
    }

    /// Sets the retry policy. Default: retries after 30 s, 5 min and 30 min.
    #[must_use]
    pub fn with_retry(mut self, policy: RetryPolicy) -> Self {
        self.retry = if self.requires_order { policy.blocking_dead_letters() } else { policy };
        self
    }

    /// Keeps retries and dead letters in the inbox's database instead of at the broker.
    ///
    /// A failed message is acknowledged once its row has committed, so it occupies no prefetch slot, and the consumer needs only
    /// read access to its source.
    ///
    /// ```
    /// use aftercommit_core::{RetryPolicy, Subscription};
    ///
    /// let in_order = RetryPolicy::default().blocking_keys();
    /// let orders = Subscription::new("billing", "orders")?.failures_in_database().with_retry(in_order);
    /// # Ok::<(), aftercommit_core::ConfigError>(())
    /// ```
    #[must_use]
    pub const fn failures_in_database(mut self) -> Self {
        self.failures = FailureStorage::Database;
        self
    }

    /// Returns `true` if the consumer needs retry tiers and a dead-letter queue at the broker.
    #[must_use]
    pub const fn has_failures_at_broker(&self) -> bool {
        matches!(self.failures, FailureStorage::Broker)
    }

    /// Adds a binding that must lead to the source.
    #[must_use]
    pub fn with_binding(mut self, from: impl Into<String>, key: impl Into<String>) -> Self {
        self.bindings.push(Binding::new(from, key));
        self
    }

    /// Adds the binding for events of type `E`.
    #[must_use]
    pub fn with_event<E: EventType>(self) -> Self {
        self.with_binding(E::TOPIC, E::TYPE)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn prefetch_zero_is_refused() {
        let subscription = Subscription::new("billing", "orders").unwrap();
        assert_eq!(subscription.with_prefetch(0), Err(ConfigError::Zero { what: "prefetch" }));
    }

    #[test]
    fn ordered_subscription_blocks_keys_whenever_its_policy_is_set() {
        let orders = Subscription::topic("billing", "orders").unwrap();
        let policy = RetryPolicy::new([Duration::from_secs(1)]).unwrap();
        let ordered = orders.clone().ordered().with_retry(policy.clone());
        assert_eq!(ordered.retry, policy.clone().blocking_dead_letters());
        assert_eq!(ordered, orders.with_retry(policy).ordered());
    }

    #[test]
    fn empty_consumer_or_source_name_is_refused() {
        assert!(Subscription::new("", "orders").is_err());
        assert!(Subscription::new("billing", "").is_err());
    }
}
