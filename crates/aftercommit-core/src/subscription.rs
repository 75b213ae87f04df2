//! A consumer's subscription, and configuration errors.

use std::collections::BTreeSet;
use std::time::Duration;

use crate::binding_key::matches;
pub use crate::config_error::ConfigError;
use crate::event_type::EventType;
use crate::identity::ConsumerName;
use crate::publisher::Destination;
use crate::retry::{Blocking, RetryPolicy};
use crate::route_summary::RouteSummary;
use crate::target::prefixed;

/// A binding from an exchange to the source, for brokers that route messages.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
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

    /// Whether it routes a message for this destination, as a topic exchange does.
    #[must_use]
    pub fn matches(&self, destination: &Destination) -> bool {
        self.from == destination.name && matches(&self.key, &destination.routing_key)
    }
}

impl std::fmt::Display for Binding {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{}/{}", self.from, self.key)
    }
}

/// Where a consumer keeps its retries and dead letters.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub enum FailureStorage {
    /// In retry tiers and a dead-letter queue at the broker; see [`Subscription::failures_at_broker`].
    Broker,
    /// In the inbox's database; see [`Subscription::failures_in_database`].
    #[default]
    Database,
}

/// Which messages of a subscription keep their order across instances, retries and dead letters.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum KeyOrder {
    /// None; see [`Subscription::unordered`].
    Unordered,
    /// Those of each key; see [`Subscription::ordered_by_key`].
    #[default]
    ByKey,
    /// Those of each key, and those without a key; see [`Subscription::ordered`].
    WithKeyless,
}

/// One consumer's subscription to one source.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Subscription {
    /// The consumer's name in the database and at the broker. After a [rename](Self::renamed_from), it is the original one.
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
    /// How many bytes of messages the source may hold in memory; see [`budget`](crate::driver::budget). The consumer sets it.
    pub memory_budget: Option<usize>,
    /// Whether the inbox shows no message that this consumer has handled. The consumer sets it, for brokers that cannot tell
    /// whether it has a position.
    pub is_new_consumer: bool,
    /// Whether the consumer orders messages that have no key, so that those too can wait for each other. The consumer sets it.
    pub orders_keyless: bool,
    /// Whether each key's [order](Self::order) must hold across instances. A broker then declares and opens the source in its
    /// ordered mode, and [`Broker::check`](crate::Broker::check) reports what that lacks.
    pub requires_order: bool,
    /// See [`allow_unsafe_setting`](Self::allow_unsafe_setting).
    pub allowed_settings: BTreeSet<String>,
    /// See [`start_at_new_messages`](Self::start_at_new_messages).
    pub starts_at_new_messages: bool,
    /// See [`confirm_new_consumer`](Self::confirm_new_consumer).
    pub is_confirmed_new: bool,
    /// See [`distinct_from`](Self::distinct_from).
    pub distinct_consumers: BTreeSet<String>,
    /// Equal for consumers that run the same functions or statements, if that is known. The consumer sets it.
    pub handler_id: Option<String>,
    /// The types that [`with_event`](Self::with_event) has bound.
    pub bound_types: BTreeSet<&'static str>,
    /// See [`confirm_new_source`](Self::confirm_new_source).
    pub is_confirmed_source: bool,
    /// See [`allow_other_readers`](Self::allow_other_readers).
    pub allows_other_readers: bool,
    /// Whether [`Broker::declare`](crate::Broker::declare) may create the tables of a broker in PostgreSQL. Default: `true`.
    pub migrates_broker: bool,
    /// Whether its consumer is leaving this source for another broker, and so records no deployment on it. The move sets it.
    pub is_draining: bool,
    stated_order: Option<KeyOrder>,
    states_failures: bool,
    /// That of the policy as it was given, before the order added to it.
    stated_blocking: Blocking,
    /// Set by a rename.
    new_name: Option<ConsumerName>,
    /// Whether [`topic`](Self::topic) has named the queue after the consumer.
    is_topic: bool,
    topic_prefix: String,
}

impl Subscription {
    /// Creates a subscription that is [ordered by key](Self::ordered_by_key), has the default retry policy, and keeps its
    /// [failures in the database](Self::failures_in_database).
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
            retry: RetryPolicy::default().blocking_dead_letters(),
            failures: FailureStorage::Database,
            inbox_retention: None,
            memory_budget: None,
            is_new_consumer: false,
            orders_keyless: false,
            requires_order: true,
            allowed_settings: BTreeSet::new(),
            starts_at_new_messages: false,
            is_confirmed_new: false,
            distinct_consumers: BTreeSet::new(),
            handler_id: None,
            bound_types: BTreeSet::new(),
            is_confirmed_source: false,
            allows_other_readers: false,
            migrates_broker: true,
            is_draining: false,
            stated_order: None,
            states_failures: false,
            stated_blocking: Blocking::Nothing,
            new_name: None,
            is_topic: false,
            topic_prefix: String::new(),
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
        subscription.is_topic = true;
        Ok(subscription.with_binding(topic, Binding::ALL))
    }

    /// Renames a consumer that was first deployed as `original`. Keep this call for as long as the consumer exists.
    ///
    /// Its inbox records, stored failures, queue and group stay under the original name. Instances with either name can therefore
    /// run together, and a rollback is safe.
    ///
    /// ```
    /// use aftercommit_core::Subscription;
    ///
    /// let orders = Subscription::topic("dispatch", "orders")?.renamed_from("shipping")?;
    /// assert_eq!(orders.name().as_str(), "dispatch");
    /// assert_eq!(orders.consumer.as_str(), "shipping");
    /// assert_eq!(orders.source, "orders.shipping");
    /// # Ok::<(), aftercommit_core::ConfigError>(())
    /// ```
    ///
    /// # Errors
    /// [`ConfigError`] if `original` is not a valid [`ConsumerName`], or if the subscription already has another original name.
    pub fn renamed_from(mut self, original: impl Into<String>) -> Result<Self, ConfigError> {
        let original = ConsumerName::new(original)?;
        if self.new_name.is_some() && original != self.consumer {
            let reason = format!(
                "it names both {} and {original}; keep only the consumer's first name",
                self.consumer
            );
            return Err(ConfigError::Invalid { what: "renamed_from", reason });
        }
        if self.is_topic
            && let Some(topic) = self.source.strip_suffix(self.consumer.as_str())
        {
            self.source = format!("{topic}{original}");
        }
        let name = std::mem::replace(&mut self.consumer, original);
        self.new_name.get_or_insert(name);
        Ok(self)
    }

    /// Returns the name that the application has given the consumer. It differs from [`consumer`](Self::consumer) only after a
    /// [rename](Self::renamed_from).
    #[must_use]
    pub fn name(&self) -> &ConsumerName {
        self.new_name.as_ref().unwrap_or(&self.consumer)
    }

    /// States that this consumer is no [renamed](Self::renamed_from) one. Otherwise, a new name on a source that another consumer of
    /// the database has used is refused at its first start, unless one service runs both.
    #[must_use]
    pub const fn confirm_new_consumer(mut self) -> Self {
        self.is_confirmed_new = true;
        self
    }

    /// States that this consumer is not the consumer `other` under a new name. It is needed only if both run the same handlers and
    /// both have [`confirm_new_consumer`](Self::confirm_new_consumer), because a rename would look the same.
    #[must_use]
    pub fn distinct_from(mut self, other: impl Into<String>) -> Self {
        self.distinct_consumers.insert(other.into());
        self
    }

    /// States that this source replaces none of the consumer's others, or that what those still hold may be left behind. Otherwise,
    /// its first start is refused if the process no longer reads another source that has a backlog or unpublished events.
    #[must_use]
    pub const fn confirm_new_source(mut self) -> Self {
        self.is_confirmed_source = true;
        self
    }

    /// Lets the consumer start although a client that does not use its database reads the same queue or group, as while it
    /// replaces another program. Each of them then gets only some of the messages.
    #[must_use]
    pub const fn allow_other_readers(mut self) -> Self {
        self.allows_other_readers = true;
        self
    }

    /// Makes a new consumer skip the messages that its source already has. Default: it starts at the oldest one.
    ///
    /// It applies only if the database has never recorded this consumer, so it skips nothing after a restart or an expired position.
    /// A queue has no history, so there it changes nothing.
    #[must_use]
    pub const fn start_at_new_messages(mut self) -> Self {
        self.starts_at_new_messages = true;
        self
    }

    /// Puts a prefix, such as `staging.`, before the names of the source and of its bindings' exchanges. A subscription that has a
    /// prefix keeps it. `Service::topic_prefix` calls this for each of its consumers.
    #[must_use]
    pub fn with_topic_prefix(mut self, prefix: &str) -> Self {
        if !self.topic_prefix.is_empty() || prefix.is_empty() {
            return self;
        }
        prefix.clone_into(&mut self.topic_prefix);
        self.source = prefixed(prefix, &self.source);
        for binding in &mut self.bindings {
            binding.from = prefixed(prefix, &binding.from);
        }
        self
    }

    /// Derives the [`handler_id`](Self::handler_id) from the functions of these routes, unless it has one.
    #[doc(hidden)]
    pub fn identify_handler(&mut self, routes: &[RouteSummary]) {
        let functions = BTreeSet::from_iter(routes.iter().flat_map(|route| route.functions.iter().copied()));
        if self.handler_id.is_none() && !functions.is_empty() {
            self.handler_id = Some(Vec::from_iter(functions).join(" "));
        }
    }

    /// Returns its [prefix](Self::with_topic_prefix), which is empty by default.
    #[must_use]
    pub fn topic_prefix(&self) -> &str {
        &self.topic_prefix
    }

    /// Whether a message for this destination reaches the source, as far as its name and bindings show.
    #[must_use]
    pub fn receives(&self, destination: &Destination) -> bool {
        if destination.name.is_empty() {
            return destination.routing_key == self.source;
        }
        if self.bindings.is_empty() {
            return destination.name == self.source;
        }
        self.bindings.iter().any(|binding| binding.matches(destination))
    }

    /// Handles each key's messages in order, across instances, retries and dead letters. This is the default, so only a consumer
    /// that has run [unordered](Self::unordered) needs the call.
    ///
    /// It selects the broker's ordered mode. A failed message blocks its key until it succeeds, or until its dead letter is replayed
    /// or discarded. Messages without a key run in any order and block nothing. If the source cannot keep the order, the consumer
    /// refuses to start and names what it lacks.
    #[must_use]
    pub fn ordered_by_key(self) -> Self {
        self.with_order(KeyOrder::ByKey)
    }

    /// Like [`ordered_by_key`](Self::ordered_by_key), and the messages without a key of one queue or partition count as one key.
    /// They then run one at a time, and one failure blocks them all.
    #[must_use]
    pub fn ordered(self) -> Self {
        self.with_order(KeyOrder::WithKeyless)
    }

    /// Lets the instances compete for messages, so that all of them are active on any broker. Messages of one key can then run
    /// concurrently, and overtake a failed one unless the [retry policy](RetryPolicy::blocking_keys) blocks keys.
    #[must_use]
    pub fn unordered(self) -> Self {
        self.with_order(KeyOrder::Unordered)
    }

    /// States the order as a value.
    #[must_use]
    pub fn with_order(mut self, order: KeyOrder) -> Self {
        self.stated_order = Some(order);
        self.apply_order()
    }

    /// Returns the order that it states. Otherwise, it is ordered by key unless its failures are at the broker.
    #[must_use]
    pub const fn order(&self) -> KeyOrder {
        match self.stated_order {
            Some(order) => order,
            None if self.has_failures_at_broker() => KeyOrder::Unordered,
            None => KeyOrder::ByKey,
        }
    }

    /// Whether its order was chosen, and is no default.
    #[must_use]
    pub const fn states_order(&self) -> bool {
        self.stated_order.is_some()
    }

    /// Whether messages without a key continue after a dead letter, although those with a key wait. That is the default.
    #[must_use]
    pub const fn passes_keyless_dead_letters(&self) -> bool {
        matches!((self.order(), self.stated_blocking), (KeyOrder::ByKey, Blocking::Nothing))
    }

    /// Whether the place of its failures was chosen, and is no default. A stated order of keys needs the database.
    #[must_use]
    pub const fn states_failures(&self) -> bool {
        self.states_failures || matches!(self.stated_order, Some(KeyOrder::ByKey | KeyOrder::WithKeyless))
    }

    /// Sets the fields that follow from the order.
    fn apply_order(mut self) -> Self {
        let order = self.order();
        self.requires_order = order != KeyOrder::Unordered;
        self.retry.blocking = match (order, self.stated_blocking) {
            (KeyOrder::WithKeyless, _) | (KeyOrder::ByKey, Blocking::Nothing) => Blocking::DeadLetters,
            (_, stated) => stated,
        };
        self
    }

    /// Accepts a setting of the source that drops unread messages, such as a length limit, by the name that the refusal gives. The
    /// setting is then only logged, and the others are still checked.
    #[must_use]
    pub fn allow_unsafe_setting(mut self, name: impl Into<String>) -> Self {
        self.allowed_settings.insert(name.into());
        self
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
        self.stated_blocking = policy.blocking;
        self.retry = policy;
        self.apply_order()
    }

    /// Keeps retries and dead letters in the inbox's database. This is the default, so only a consumer that has kept them at the
    /// broker needs the call.
    ///
    /// A failed message is acknowledged once its row has committed, so it occupies no prefetch slot, and the consumer needs only
    /// read access to its source.
    #[must_use]
    pub fn failures_in_database(self) -> Self {
        self.with_failures(FailureStorage::Database)
    }

    /// Keeps retries in retry tiers, and dead letters in a queue or topic, at the broker. Those cannot block a key, so the
    /// subscription is then [unordered](Self::unordered).
    ///
    /// ```
    /// use aftercommit_core::{KeyOrder, Subscription};
    ///
    /// let orders = Subscription::new("billing", "orders")?.failures_at_broker();
    /// assert_eq!(orders.order(), KeyOrder::Unordered);
    /// # Ok::<(), aftercommit_core::ConfigError>(())
    /// ```
    #[must_use]
    pub fn failures_at_broker(self) -> Self {
        self.with_failures(FailureStorage::Broker)
    }

    /// States the place of its failures as a value.
    #[must_use]
    pub fn with_failures(mut self, storage: FailureStorage) -> Self {
        self.failures = storage;
        self.states_failures = true;
        self.apply_order()
    }

    /// Returns `true` if the consumer needs retry tiers and a dead-letter queue at the broker.
    #[must_use]
    pub const fn has_failures_at_broker(&self) -> bool {
        matches!(self.failures, FailureStorage::Broker)
    }

    /// Adds a binding that must lead to the source.
    #[must_use]
    pub fn with_binding(mut self, from: impl Into<String>, key: impl Into<String>) -> Self {
        self.bindings.push(Binding::new(prefixed(&self.topic_prefix, &from.into()), key));
        self
    }

    /// Adds the binding for events of type `E`. It does not narrow a [`topic`](Self::topic) subscription, which has every event.
    #[must_use]
    pub fn with_event<E: EventType>(mut self) -> Self {
        self.bound_types.insert(E::TYPE);
        self.with_binding(E::TOPIC, E::TYPE)
    }
}

#[cfg(test)]
mod tests;
