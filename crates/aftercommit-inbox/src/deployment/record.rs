//! What the database records about one subscription.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use aftercommit_core::driver::binding_key::covers;
use aftercommit_core::driver::handover;
use aftercommit_core::{
    Binding, BrokerIdentity, ConfigError, FailureStorage, KeyOrder, RetryPolicy, Subscription,
};
use serde::{Deserialize, Serialize};

use super::wiring::WiringHistory;

/// How much is known about a [`Deployment`].
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
pub enum Stage {
    /// It has no record, but its progress was reported, so only its consumer, broker and source are known.
    #[default]
    Reported,
    /// Its first start has begun, and it has handled nothing.
    Announced,
    /// It has the settings of its latest start.
    Started,
}

/// One consumer on one source, as it was last started. The names of the fields are stored, so they must not change.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
#[non_exhaustive]
pub struct Deployment {
    /// The consumer's name in the database and at the broker.
    #[serde(skip)]
    pub consumer: String,
    /// The kind of broker.
    #[serde(skip)]
    pub broker: String,
    /// The queue or topic.
    #[serde(skip)]
    pub source: String,
    /// How much is known.
    pub stage: Stage,
    /// The names that the consumer was [renamed](Subscription::renamed_from) to.
    pub names: BTreeSet<String>,
    /// The consumers that had used its source when it started without [a confirmation](Subscription::confirm_new_consumer), which
    /// release 0.4.0 allowed.
    pub possible_originals: BTreeSet<String>,
    /// Whether its program has that confirmation. A rename of the program keeps it.
    pub(super) is_confirmed_new: bool,
    /// See [`Subscription::handler_id`].
    pub(super) handler_id: Option<String>,
    /// What its deployments have handled and bound.
    pub wiring: WiringHistory,
    /// Whether its instances are not listed while they run.
    pub(super) lacks_heartbeats: bool,
    /// Whether it has [started at new messages](Subscription::start_at_new_messages).
    pub skips_history: bool,
    /// The oldest message of each partition at its first start.
    pub first_messages: BTreeMap<String, u128>,
    /// Each [source](Self::describe_source) that its consumer is known to have read, including forgotten ones.
    pub consumer_sources: BTreeSet<String>,
    /// How long it keeps inbox records.
    pub retention: Option<Duration>,
    /// Why it must not be rebuilt.
    pub rebuild_obstacle: Option<String>,
    pub(super) broker_names: Vec<String>,
    /// The name of the first queue that its source has replaced in a move. Sequences stay under that name.
    pub(super) original_source: Option<String>,
    /// The last known [identity](aftercommit_core::SourceState::Identified) of its source.
    pub(crate) source_id: Option<String>,
    /// Whether its source gives each message to only one consumer. `None` until the broker has been asked.
    pub(super) is_queue: Option<bool>,
    /// Exchanges and keys.
    pub(crate) bindings: Vec<(String, String)>,
    pub(super) stores_failures: bool,
    pub(super) is_ordered: bool,
    /// Whether that order leaves out the messages without a key.
    pub(super) is_ordered_by_key: bool,
    /// Whether its messages without a key run one at a time.
    pub(super) orders_keyless: bool,
    /// Whether it derives a retention whenever its sources allow one.
    pub(super) prunes: bool,
    /// Whether its statements and its source were checked under the defaults that release 0.5 introduced.
    pub(super) has_strict_defaults: bool,
    pub(super) allowed_settings: BTreeSet<String>,
    pub(super) blocks_keys: bool,
    pub(super) retry_tiers: Vec<Duration>,
    pub(super) prefetch: Option<u16>,
    pub(super) checks_broker_retention: bool,
    /// Where it reads a message's id.
    pub(super) ids: String,
    /// Where earlier deployments did.
    pub(super) earlier_ids: BTreeSet<String>,
    /// The last of those, and when it was replaced, in seconds since 1970.
    pub(super) replaced_ids: Option<(String, i64)>,
    /// Where its config files have read a message's type.
    pub(super) type_rules: BTreeSet<String>,
    /// Whether some of its messages were ever recorded only under the name that it was renamed to.
    pub(super) has_second_inbox: bool,
    /// The crates of its routes' functions.
    pub(super) crates: BTreeSet<String>,
}

impl Deployment {
    /// Creates a record from its key and its [stored settings](Self::settings). Without valid ones, it is [`Stage::Reported`].
    #[must_use]
    pub fn stored(consumer: String, broker: String, source: String, settings: &str) -> Self {
        Self { consumer, broker, source, ..serde_json::from_str(settings).unwrap_or_default() }
    }

    /// Returns everything but the key, as JSON.
    #[must_use]
    pub fn settings(&self) -> String {
        serde_json::to_string(self).unwrap_or_default()
    }

    /// Returns the broker that it was started on.
    #[must_use]
    pub fn broker_identity(&self) -> BrokerIdentity {
        BrokerIdentity::new(&self.broker, self.broker_names.clone())
    }

    /// Returns where it keeps retries and dead letters, once it has [started](Stage::Started).
    #[must_use]
    pub const fn failures(&self) -> FailureStorage {
        if self.stores_failures { FailureStorage::Database } else { FailureStorage::Broker }
    }

    /// Returns the order that it keeps, once it has [started](Stage::Started).
    #[must_use]
    pub const fn order(&self) -> KeyOrder {
        match (self.is_ordered, self.is_ordered_by_key) {
            (false, _) => KeyOrder::Unordered,
            (true, true) => KeyOrder::ByKey,
            (true, false) => KeyOrder::WithKeyless,
        }
    }

    /// Whether a failed message blocks its key, once it has [started](Stage::Started).
    #[must_use]
    pub const fn blocks_keys(&self) -> bool {
        self.blocks_keys
    }

    /// Names its source and the kind of broker. Databases store the result, so it must not change.
    #[must_use]
    pub fn describe_source(&self) -> String {
        format!("{} on {}", self.source, self.broker)
    }

    /// Whether its consumer is known to have read a queue or topic of this name, on any broker.
    #[must_use]
    pub fn has_read(&self, source: &str) -> bool {
        self.consumer_sources.iter().any(|it| it.rsplit_once(" on ").is_some_and(|(name, _)| name == source))
    }

    /// Whether its consumer has this name, or was renamed to it.
    #[must_use]
    pub fn has_name(&self, name: &str) -> bool {
        self.consumer == name || self.names.contains(name)
    }

    /// Whether this is its source, or an exchange that is bound to it.
    #[must_use]
    pub fn reads(&self, name: &str) -> bool {
        self.source == name || self.known_bindings().iter().any(|binding| binding.from == name)
    }

    /// Returns a subscription with which the broker sees the same topology as for the consumer. Its retry policy has only the tiers.
    ///
    /// # Errors
    /// [`ConfigError`] if another program has written an invalid record.
    pub fn subscription(&self) -> Result<Subscription, ConfigError> {
        let retry = RetryPolicy::new(&*self.retry_tiers)?.with_max_local_delay(Duration::ZERO);
        let retry = if self.blocks_keys { retry.blocking_keys() } else { retry };
        let mut subscription = Subscription::new(&self.consumer, &self.source)?
            .with_retry(retry)
            .with_order(self.order())
            .with_failures(self.failures());
        subscription.bindings = self.known_bindings();
        subscription.allowed_settings.clone_from(&self.allowed_settings);
        subscription.prefetch = self.prefetch;
        subscription.inbox_retention = self.retention.filter(|_| self.checks_broker_retention);
        Ok(subscription)
    }

    pub(super) fn announced(subscription: &Subscription, broker: &BrokerIdentity) -> Self {
        Self {
            consumer: subscription.consumer.to_string(),
            broker: broker.kind.clone(),
            broker_names: broker.names.clone(),
            source: subscription.source.clone(),
            stage: Stage::Announced,
            bindings: subscription.bindings.iter().map(|it| (it.from.clone(), it.key.clone())).collect(),
            ..Self::default()
        }
    }

    /// Keeps what rebuilds and sequences need from the record of a queue, which a move deletes.
    pub(super) fn replace_queue(&mut self, queue: &Self) {
        self.consumer_sources.extend(queue.has_run().then(|| queue.describe_source()));
        self.original_source = Some(queue.original_source.as_ref().unwrap_or(&queue.source).clone());
    }

    /// Whether it is the record of this subscription on this kind of broker.
    #[must_use]
    pub fn is_of(&self, subscription: &Subscription, broker: &str) -> bool {
        self.consumer == subscription.consumer.as_str()
            && self.broker == broker
            && self.source == subscription.source
    }

    /// Whether it is a queue of this subscription's consumer, on a broker in PostgreSQL other than this one.
    pub(super) fn is_queue_elsewhere(&self, subscription: &Subscription, broker: &BrokerIdentity) -> bool {
        self.consumer == subscription.consumer.as_str()
            && self.broker == handover::BROKER
            // Another instance's last report of progress may outlast the record of a completed move.
            && self.stage != Stage::Reported
            && self.broker_identity().differs_from(broker)
    }

    /// Whether it must be [drained](super::BrokerMove) before this subscription handles a message.
    pub(super) fn precedes(&self, subscription: &Subscription, broker: &BrokerIdentity) -> bool {
        let mut names =
            std::iter::once(&subscription.source).chain(subscription.bindings.iter().map(|it| &it.from));
        self.is_queue_elsewhere(subscription, broker)
            && names.any(|name| !name.is_empty() && self.reads(name))
    }

    /// Whether it may have handled a message.
    #[must_use]
    pub fn has_run(&self) -> bool {
        self.stage != Stage::Announced
    }

    /// Whether one message can reach both.
    pub(super) fn shares_messages_with(&self, other: &Self) -> bool {
        let other_bindings = other.known_bindings();
        let overlaps = |own: &Binding| {
            let mut same_exchange = other_bindings.iter().filter(|it| it.from == own.from);
            same_exchange.any(|it| covers(&it.key, &own.key) || covers(&own.key, &it.key))
        };
        self.broker == other.broker
            && (self.source == other.source || self.known_bindings().iter().any(overlaps))
    }

    /// A source that was only reported has no recorded bindings, but [`Subscription::topic`] names its queue after the exchange.
    pub(super) fn known_bindings(&self) -> Vec<Binding> {
        if self.stage == Stage::Reported {
            let topic = self.source.strip_suffix(&format!(".{}", self.consumer));
            return Vec::from_iter(topic.map(|topic| Binding::new(topic, Binding::ALL)));
        }
        self.bindings.iter().map(|(from, key)| Binding::new(from, key)).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn queue(consumer: &str, key: &str) -> Deployment {
        let subscription = Subscription::new(consumer, consumer).unwrap().with_binding("orders", key);
        Deployment::announced(&subscription, &BrokerIdentity::new("queue", Vec::new()))
    }

    #[test]
    fn queues_share_messages_if_their_bindings_overlap() {
        assert!(queue("a", "order.*").shares_messages_with(&queue("b", "order.placed")));
        assert!(!queue("a", "order.paid").shares_messages_with(&queue("b", "order.placed")));
        let earlier = |source: &str| Deployment::stored("b".into(), "queue".into(), source.into(), "");
        assert!(queue("a", "order.paid").shares_messages_with(&earlier("orders.b")));
        assert!(!queue("a", "order.paid").shares_messages_with(&earlier("payments.b")));
    }

    #[test]
    fn stored_settings_keep_their_form_and_skip_those_of_later_releases() {
        let settings = r#"{"stage":"started","names":["dispatch"],"is_ordered":true,"stores_failures":true,
            "retention":{"secs":60,"nanos":0},"first_messages":{"orders":55340232221128654848},"later":1}"#;
        let record = Deployment::stored("shipping".into(), "log".into(), "orders".into(), settings);
        let subscription = record.subscription().unwrap();
        assert!(subscription.requires_order && !subscription.has_failures_at_broker());
        assert!(record.has_name("dispatch"));
        assert_eq!(record.retention, Some(Duration::from_mins(1)));
        assert_eq!(record.first_messages["orders"], 3 << 64);
        let again = Deployment::stored("shipping".into(), "log".into(), "orders".into(), &record.settings());
        assert_eq!(again, record);
    }
}
