//! The settings of a deployment. Every delay and timeout keeps its default.

use std::time::Duration;

use aftercommit_core::{ConfigError, RetryPolicy, Subscription};
use rand::RngExt as _;

use super::{Random, pick};

const CONSUMER: &str = "billing";
const NEW_NAME: &str = "invoicing";
pub(crate) const SOURCE: &str = "orders";
pub(crate) const RETENTION: Duration = Duration::from_hours(1);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Mode {
    Single,
    SharedTransaction,
    BatchHandler,
    Leased,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Storage {
    Broker,
    Database,
}

/// What the later messages of a key wait for, from the weakest to the strongest.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Blocking {
    Nothing,
    Retries,
    DeadLetters,
}

/// Which messages keep their order across instances. It is the same in all deployments of a run.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Order {
    /// `unordered()`, with which the broker and the blocking decide.
    None,
    /// The default.
    Keys,
    /// The default with `Consumer::ordered_keyless`. Messages without a key wait for a retry, but not for a dead letter.
    KeysAndKeylessRetries,
    /// `ordered()`.
    KeysAndKeyless,
}

impl Order {
    /// Whether the messages without a key of one queue count as one key.
    pub(crate) const fn includes_keyless(self) -> bool {
        matches!(self, Self::KeysAndKeylessRetries | Self::KeysAndKeyless)
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Settings {
    pub(crate) instances: usize,
    pub(crate) lanes: Option<usize>,
    pub(crate) mode: Mode,
    pub(crate) storage: Storage,
    pub(crate) blocking: Blocking,
    pub(crate) order: Order,
    /// Whether the subscription has the call for its order. Without that, the default or the recorded order applies.
    pub(crate) states_order: bool,
    pub(crate) has_breaker: bool,
    /// Messages per second.
    pub(crate) rate_limit: Option<u32>,
    pub(crate) has_retention: bool,
    /// Whether the ordering key is the aggregate id, which groups the messages as their own key does.
    pub(crate) derives_key: bool,
    pub(crate) is_sequenced: bool,
    /// Whether the consumer has its new name. A later deployment may roll that back.
    pub(crate) is_renamed: bool,
    /// Whether the handler has a route for the [new event type](super::traffic::NEW_TYPE).
    pub(crate) has_route: bool,
    /// Whether the handler takes all types without a route. It must still leave the new type, which the first deployment has routed.
    pub(crate) ignores_others: bool,
    /// Whether a lease handler's callee can write the inbox record.
    pub(crate) has_callee: bool,
    /// Whether a `Service` runs the consumer. The storage, blocking and breaker are then the expected defaults.
    pub(crate) is_service: bool,
}

impl Settings {
    pub(super) fn choose(random: &mut Random) -> Self {
        loop {
            let settings = Self {
                instances: random.random_range(1..=3),
                lanes: pick(random, &[None, None, Some(1), Some(2)]),
                mode: pick(
                    random,
                    &[Mode::Single, Mode::SharedTransaction, Mode::BatchHandler, Mode::Leased],
                ),
                storage: pick(random, &[Storage::Broker, Storage::Database]),
                blocking: pick(random, &[Blocking::Nothing, Blocking::Retries, Blocking::DeadLetters]),
                order: Order::None,
                states_order: true,
                has_breaker: random.random(),
                rate_limit: pick(random, &[None, None, None, None, Some(3), Some(50)]),
                has_retention: random.random(),
                derives_key: random.random_bool(0.2),
                is_sequenced: random.random_bool(0.3),
                is_renamed: false,
                has_route: true,
                ignores_others: false,
                has_callee: false,
                is_service: false,
            };
            if settings.is_valid() {
                return settings;
            }
        }
    }

    /// Returns the defaults of a `Service`.
    pub(super) const fn of_service(instances: usize, order: Order) -> Self {
        Self {
            instances,
            lanes: None,
            mode: Mode::Single,
            storage: Storage::Database,
            blocking: if matches!(order, Order::None) { Blocking::Nothing } else { Blocking::DeadLetters },
            order,
            states_order: matches!(order, Order::None | Order::KeysAndKeyless),
            has_breaker: true,
            rate_limit: None,
            has_retention: false,
            derives_key: false,
            is_sequenced: false,
            is_renamed: false,
            has_route: true,
            ignores_others: false,
            has_callee: false,
            is_service: true,
        }
    }

    /// That needs failures in the database, so a deployment that moves them also changes this.
    pub(crate) fn is_verified(self) -> bool {
        self.has_callee && self.mode == Mode::Leased && self.storage == Storage::Database
    }

    /// With the default of 16 lanes, batches would be rare.
    pub(crate) fn sends_batches(self) -> bool {
        self.is_verified() && self.lanes.is_some()
    }

    pub(crate) const fn leaves_new_type(self) -> bool {
        self.ignores_others && !self.has_route
    }

    /// Returns the settings of a later deployment, which changes at most one.
    pub(super) fn next(self, random: &mut Random) -> Self {
        let other = Self::choose(random);
        let next = pick(
            random,
            &[
                Self { instances: other.instances, ..self },
                Self { lanes: other.lanes, ..self },
                Self { mode: other.mode, ..self },
                Self { storage: other.storage, ..self },
                Self { blocking: other.blocking, ..self },
                Self { has_breaker: other.has_breaker, ..self },
                Self { rate_limit: other.rate_limit, ..self },
                Self { has_retention: other.has_retention, ..self },
                Self { derives_key: other.derives_key, ..self },
                Self { is_renamed: !self.is_renamed, ..self },
            ],
        );
        let chosen_by_service = |it: Self| it.is_service.then_some((it.storage, it.blocking, it.has_breaker));
        if next.is_valid() && chosen_by_service(next) == chosen_by_service(self) { next } else { self }
    }

    fn is_valid(self) -> bool {
        (self.blocking != Blocking::DeadLetters || self.storage == Storage::Database)
            && (!self.is_sequenced || matches!(self.mode, Mode::Single | Mode::SharedTransaction))
    }

    /// The manual requires stopping the old instances before blocked keys move to another storage.
    pub(crate) fn can_run_beside(self, other: Self) -> bool {
        self.storage == other.storage || self.blocking.max(other.blocking) == Blocking::Nothing
    }

    fn named_subscription(self) -> Result<Subscription, ConfigError> {
        if self.is_renamed {
            Subscription::new(NEW_NAME, SOURCE)?.renamed_from(CONSUMER)
        } else {
            Subscription::new(CONSUMER, SOURCE)
        }
    }

    /// Returns what the application passes to a `Service`.
    pub(crate) fn service_subscription(self) -> Result<Subscription, ConfigError> {
        let subscription = self.named_subscription()?;
        Ok(match self.order {
            _ if !self.states_order => subscription,
            Order::None => subscription.unordered(),
            Order::Keys | Order::KeysAndKeylessRetries => subscription.ordered_by_key(),
            Order::KeysAndKeyless => subscription.ordered(),
        })
    }

    /// Returns what the application passes to a bare `Consumer`. It relies on no default, so any deployment can follow another.
    pub(crate) fn subscription(self) -> Result<Subscription, ConfigError> {
        let retry = match self.blocking {
            Blocking::Nothing => RetryPolicy::default(),
            Blocking::Retries => RetryPolicy::default().blocking_keys(),
            Blocking::DeadLetters => RetryPolicy::default().blocking_dead_letters(),
        };
        let subscription = self.named_subscription()?.unordered().with_retry(retry);
        Ok(match self.storage {
            Storage::Broker => subscription.failures_at_broker(),
            Storage::Database => subscription.failures_in_database(),
        })
    }
}

impl std::fmt::Display for Settings {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let Self { instances, mode, storage, blocking, order, .. } = self;
        write!(
            f,
            "instances={instances} mode={mode:?} failures={storage:?} blocking={blocking:?} order={order:?}"
        )?;
        self.lanes.map_or(Ok(()), |lanes| write!(f, " lanes={lanes}"))?;
        self.rate_limit.map_or(Ok(()), |limit| write!(f, " rate_limit={limit}/s"))?;
        let flags = [
            (self.is_service, "service"),
            (!self.states_order, "order_not_stated"),
            (self.is_verified(), "verified"),
            (self.sends_batches(), "batched_calls"),
            (self.has_breaker, "breaker"),
            (self.has_retention, "retention"),
            (self.derives_key, "derived_key"),
            (self.is_sequenced, "sequenced"),
            (self.is_renamed, "renamed"),
            (!self.has_route, "no_route"),
            (self.ignores_others, "ignores_others"),
        ];
        flags.iter().filter(|(is_set, _)| *is_set).try_for_each(|(_, name)| write!(f, " {name}"))
    }
}
