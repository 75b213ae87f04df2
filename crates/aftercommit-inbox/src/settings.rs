//! Consumer settings, their defaults and their validation.

use std::sync::{Arc, Once};
use std::time::Duration;

use aftercommit_core::driver::budget::{DEFAULT_MEMORY_BUDGET, MIN_MEMORY_BUDGET};
use aftercommit_core::driver::message::UNREADABLE;
use aftercommit_core::{ConfigError, ConsumerName, HeaderValue, IdPolicy, Message, MissingId};

use crate::convert::hooks::Hooks;
use crate::rate_limit::RateLimit;
use crate::retention::Pruning;
use crate::scheduler::breaker;
use crate::ticks::Ticks;

pub(crate) const DEFAULT_DEADLINE: Duration = Duration::from_secs(60);

/// Settings of a consumer. The defaults suit a service that writes a few rows per message.
#[derive(Clone, Debug)]
pub(crate) struct Settings {
    pub(crate) lanes: Option<usize>,
    pub(crate) max_batch: usize,
    pub(crate) max_wait: Duration,
    pub(crate) deadline: Option<Duration>,
    pub(crate) shutdown: Duration,
    pub(crate) is_shutdown_set: bool,
    pub(crate) waits_for_servers: bool,
    pub(crate) pruning: Pruning,
    pub(crate) check_every: Duration,
    pub(crate) declares_when_missing: Option<bool>,
    pub(crate) lag_every: Option<Duration>,
    pub(crate) stuck_after: Duration,
    pub(crate) ids: IdPolicy,
    pub(crate) former_ids: Option<IdPolicy>,
    /// What the function of `ids` reads.
    pub(crate) id_function: Option<String>,
    /// The same for `former_ids`.
    pub(crate) former_id_function: Option<String>,
    /// Where a config file reads a message's type.
    pub(crate) type_rule: Option<String>,
    /// A method whose second call has replaced what the first had set.
    pub(crate) repeated_call: Option<&'static str>,
    /// Another consumer name under which an inbox record makes a message a duplicate.
    pub(crate) second_inbox: Option<ConsumerName>,
    /// The name under which sequences are stored, if the source has replaced a queue on another broker.
    pub(crate) original_source: Option<String>,
    /// Whether a typed handler may run without a router.
    pub(crate) accepts_mixed_types: bool,
    pub(crate) rebuild_obstacle: Option<String>,
    pub(crate) hooks: Hooks,
    /// `None` leaves it to the subscription and its record.
    pub(crate) ordered_keyless: Option<bool>,
    /// Set if only an ordered subscription has enabled that, whose application probably expects keys.
    pub(crate) keyless_warning: Option<Arc<Once>>,
    pub(crate) lease: Duration,
    pub(crate) memory_budget: usize,
    pub(crate) max_body_size: usize,
    pub(crate) operator_control: bool,
    pub(crate) breaker: breaker::Settings,
    pub(crate) rate_limit: Option<RateLimit>,
    /// The limit of the delay that a failure names.
    pub(crate) max_retry_after: Duration,
    /// Replaces the delay of every retry in the failure table.
    pub(crate) stored_retry_delay: Option<Duration>,
    /// Shortens the poller's own interval between two polls of the failure table.
    pub(crate) max_poll_interval: Duration,
    /// Whether an idle lane's session is kept for the next message, instead of returning to the pool.
    pub(crate) keeps_idle_sessions: bool,
    pub(crate) ticks: Ticks,
}

impl Default for Settings {
    fn default() -> Self {
        Self {
            lanes: None,
            max_batch: 1,
            max_wait: Duration::ZERO,
            deadline: Some(DEFAULT_DEADLINE),
            shutdown: Duration::from_secs(30),
            waits_for_servers: true,
            pruning: Pruning::Unstated,
            check_every: Duration::from_secs(60),
            declares_when_missing: None,
            lag_every: Some(Duration::from_secs(30)),
            stuck_after: Duration::from_secs(900),
            ids: IdPolicy::default(),
            former_ids: None,
            id_function: None,
            former_id_function: None,
            type_rule: None,
            repeated_call: None,
            second_inbox: None,
            original_source: None,
            accepts_mixed_types: false,
            rebuild_obstacle: None,
            hooks: Hooks::default(),
            ordered_keyless: None,
            keyless_warning: None,
            lease: Duration::from_secs(30),
            memory_budget: DEFAULT_MEMORY_BUDGET,
            // The highest default limit among the brokers, that of RabbitMQ 3.
            max_body_size: 128 << 20,
            is_shutdown_set: false,
            breaker: breaker::Settings::default(),
            rate_limit: None,
            operator_control: true,
            ticks: Ticks::default(),
            max_retry_after: Duration::from_hours(24),
            stored_retry_delay: None,
            max_poll_interval: Duration::MAX,
            keeps_idle_sessions: true,
        }
    }
}

/// The default number of lanes, if the pool is large enough.
const DEFAULT_LANES: usize = 4;

/// The minimum default prefetch per lane. It covers the broker's round trip and retries that wait in the client. With
/// handlers at the default deadline of 60 s, the last message still finishes within RabbitMQ's 30-minute timeout.
const PREFETCH_PER_LANE: usize = 25;

/// The default prefetch in batches per lane. Keys spread unevenly over the lanes, so with only two, batches are not full.
const BATCHES_PER_LANE: usize = 3;

/// In lease mode, lanes are concurrent handlers and hold no connection.
const LEASE_LANES: usize = 16;

/// The default prefetch per lane in lease mode. After a crash, one delivery per lane may wait for its lease to expire.
const PREFETCH_PER_LEASE_LANE: usize = 5;

/// A shorter lease would expire between two round trips to the database.
const MIN_LEASE: Duration = Duration::from_millis(100);
const MAX_LEASE: Duration = Duration::from_hours(24);

const MAX_BATCH_WAIT: Duration = Duration::from_secs(3600);

/// The time that a shutdown allows for completing a call that ended at its deadline.
const COMPLETION_TIME: Duration = Duration::from_secs(5);

/// The validated number of lanes and prefetch.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Sizes {
    pub(crate) lanes: usize,
    pub(crate) prefetch: u16,
}

impl Settings {
    pub(crate) fn declares(&self) -> bool {
        self.declares_when_missing == Some(true)
    }

    pub(crate) fn orders_keyless(&self) -> bool {
        self.ordered_keyless == Some(true)
    }

    /// Sets the values that depend on other settings.
    pub(crate) fn resolve(&mut self, is_leased: bool) {
        // `Duration::MAX` would overflow an `Instant`.
        self.shutdown = self.shutdown.min(Duration::from_hours(24 * 365));
        // An abandoned transaction is rolled back, but an abandoned call is repeated.
        if let Some(deadline) = self.deadline.filter(|_| is_leased && !self.is_shutdown_set) {
            self.shutdown = self.shutdown.max(deadline.min(MAX_LEASE) + COMPLETION_TIME);
        }
        if let Some(limit) = self.rate_limit {
            self.max_batch = self.max_batch.min(limit.messages_in(Duration::from_secs(1)));
        }
    }

    /// Fails with a dead letter's reason if the body is unreadable or exceeds the limit.
    pub(crate) fn check_body(&self, message: &Message) -> Result<(), String> {
        if let Some(reason) = message.native.get(UNREADABLE).and_then(HeaderValue::as_str) {
            return Err(reason.to_owned());
        }
        match (message.body.as_ref().map_or(0, |body| body.len()), self.max_body_size) {
            (size, max) if size > max => Err(format!(
                "the body has {size} bytes, but the maximum is {max}; raise Consumer::max_body_size and replay it"
            )),
            _ => Ok(()),
        }
    }

    /// Validates the settings for transactional mode, and returns the number of lanes and the prefetch.
    pub(crate) fn sizes(&self, max_sessions: usize, prefetch: Option<u16>) -> Result<Sizes, ConfigError> {
        self.check()?;
        self.with_prefetch(self.transactional_lanes(max_sessions.max(1))?, PREFETCH_PER_LANE, prefetch)
    }

    /// Like [`sizes`](Self::sizes), for lease mode.
    pub(crate) fn lease_sizes(&self, is_verified: bool, prefetch: Option<u16>) -> Result<Sizes, ConfigError> {
        self.check()?;
        self.check_lease(is_verified)?;
        self.with_prefetch(self.lanes.unwrap_or(LEASE_LANES), PREFETCH_PER_LEASE_LANE, prefetch)
    }

    fn with_prefetch(
        &self,
        lanes: usize,
        per_lane: usize,
        prefetch: Option<u16>,
    ) -> Result<Sizes, ConfigError> {
        let least = lanes.saturating_mul(self.max_batch);
        let default = least.saturating_mul(BATCHES_PER_LANE).max(lanes.saturating_mul(per_lane));
        // Deliveries must not wait for the rate limit until the broker times them out.
        let default = self
            .rate_limit
            .map_or(default, |limit| limit.messages_in(Duration::from_mins(1)).clamp(least, default));
        let prefetch = prefetch.unwrap_or_else(|| u16::try_from(default).unwrap_or(u16::MAX));
        if usize::from(prefetch) < least {
            return Err(ConfigError::TooSmall {
                what: "prefetch",
                found: prefetch.into(),
                least,
                because: "lanes × max batch",
            });
        }
        Ok(Sizes { lanes, prefetch })
    }

    pub(crate) fn transactional_lanes(&self, max: usize) -> Result<usize, ConfigError> {
        match self.lanes.unwrap_or_else(|| max.min(DEFAULT_LANES)) {
            found if found > max => {
                Err(ConfigError::TooLarge { what: "lanes (limited to the pool size less two)", found, max })
            }
            lanes => Ok(lanes),
        }
    }

    fn check_lease(&self, is_verified: bool) -> Result<(), ConfigError> {
        let (what, reason) = if !(MIN_LEASE..=MAX_LEASE).contains(&self.lease) {
            ("the lease duration", format!("{:?} is out of range; use 100 ms to 24 hours", self.lease))
        } else if self.max_batch > 1 && !is_verified {
            (
                "max batch",
                "in lease mode, only a verified consumer sends batches; set lanes for concurrency".to_owned(),
            )
        } else if self.ids.missing == MissingId::GENERATE {
            let reason = "a generated id changes on redelivery, so it can be neither leased nor used as an idempotency key; \
                derive the id from the message with IdSource";
            ("MissingId::GENERATE in lease mode", reason.to_owned())
        } else {
            return Ok(());
        };
        Err(ConfigError::Invalid { what, reason })
    }

    fn check(&self) -> Result<(), ConfigError> {
        if let Some(what) = self.repeated_call {
            let reason =
                "it is called twice, and the second call would replace the first; remove one".to_owned();
            return Err(ConfigError::Invalid { what, reason });
        }
        for (what, zero) in [
            ("lanes", self.lanes == Some(0)),
            ("max batch", self.max_batch == 0),
            ("the handler deadline", self.deadline == Some(Duration::ZERO)),
            ("the shutdown timeout", self.shutdown.is_zero()),
            ("the topology check interval", self.check_every.is_zero()),
            ("the lag interval", self.lag_every == Some(Duration::ZERO)),
            ("stuck_after", self.stuck_after.is_zero()),
            ("the circuit breaker threshold", self.breaker.threshold == 0),
            ("the maximum body size", self.max_body_size == 0),
        ] {
            if zero {
                return Err(ConfigError::Zero { what });
            }
        }
        if self.memory_budget < MIN_MEMORY_BUDGET {
            let what = "the memory budget in bytes";
            let found = self.memory_budget;
            return Err(ConfigError::TooSmall {
                what,
                found,
                least: MIN_MEMORY_BUDGET,
                because: "a consumer",
            });
        }
        if self.max_wait > MAX_BATCH_WAIT {
            let reason =
                format!("{:?} is too long to wait for a full batch; use at most one hour", self.max_wait);
            return Err(ConfigError::Invalid { what: "max wait", reason });
        }
        match self.deadline {
            Some(deadline) if deadline >= self.stuck_after => Err(ConfigError::Invalid {
                what: "stuck_after",
                reason: format!(
                    "{:?} does not exceed the handler deadline of {deadline:?}, so a slow handler would be \
                     reported as a stuck lane; raise it or lower the deadline",
                    self.stuck_after
                ),
            }),
            _ => Ok(()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lease_mode_sizes_its_lanes_and_refuses_unsupported_settings() {
        let default = Settings::default;
        assert_eq!(default().lease_sizes(false, None), Ok(Sizes { lanes: 16, prefetch: 80 }));
        assert_eq!(
            Settings { lanes: Some(200), ..default() }.lease_sizes(false, None),
            Ok(Sizes { lanes: 200, prefetch: 1000 })
        );
        for (settings, named) in [
            (Settings { lease: Duration::ZERO, ..default() }, "the lease duration"),
            (Settings { lease: Duration::MAX, ..default() }, "the lease duration"),
            (Settings { max_batch: 2, ..default() }, "max batch"),
            (
                Settings {
                    ids: IdPolicy { missing: MissingId::GENERATE, ..IdPolicy::default() },
                    ..default()
                },
                "GENERATE",
            ),
            (Settings { lanes: Some(usize::MAX), ..default() }, "prefetch"),
        ] {
            let error = settings.lease_sizes(false, None).unwrap_err().to_string();
            assert!(error.contains(named), "{error}");
        }
    }

    #[test]
    fn prefetch_follows_lanes_and_batch() {
        let settings = Settings { lanes: Some(3), max_batch: 10, ..Settings::default() };
        assert_eq!(settings.sizes(8, None), Ok(Sizes { lanes: 3, prefetch: 90 }));
        assert_eq!(Settings::default().sizes(8, None), Ok(Sizes { lanes: 4, prefetch: 100 }));
        let batched = Settings { max_batch: 50, ..Settings::default() };
        assert_eq!(batched.sizes(8, None), Ok(Sizes { lanes: 4, prefetch: 600 }));
        assert_eq!(settings.sizes(8, Some(30)), Ok(Sizes { lanes: 3, prefetch: 30 }));
        assert!(matches!(settings.sizes(8, Some(29)), Err(ConfigError::TooSmall { least: 30, .. })));
        assert!(matches!(settings.sizes(2, None), Err(ConfigError::TooLarge { max: 2, .. })));
    }

    #[test]
    fn contradictory_timeouts_are_refused() {
        let deadline = Some(Duration::from_secs(900));
        for settings in [
            Settings { deadline, ..Settings::default() },
            Settings { max_wait: Duration::MAX, ..Settings::default() },
        ] {
            assert!(matches!(settings.sizes(8, None), Err(ConfigError::Invalid { .. })), "{settings:?}");
        }
    }

    #[test]
    fn implausibly_small_memory_budget_is_refused() {
        let settings = Settings { memory_budget: 256, ..Settings::default() };
        assert!(matches!(settings.sizes(8, None), Err(ConfigError::TooSmall { found: 256, .. })));
    }

    #[test]
    fn unlimited_shutdown_timeout_has_a_deadline() {
        let mut settings = Settings { shutdown: Duration::MAX, ..Settings::default() };
        settings.resolve(false);
        assert!(tokio::time::Instant::now().checked_add(settings.shutdown).is_some());
    }

    #[test]
    fn default_shutdown_timeout_outlasts_a_lease_handlers_deadline() {
        let resolved = |is_leased, is_shutdown_set| {
            let mut settings = Settings { is_shutdown_set, ..Settings::default() };
            settings.resolve(is_leased);
            settings.shutdown.as_secs()
        };
        assert_eq!([resolved(true, false), resolved(true, true), resolved(false, false)], [65, 30, 30]);
    }

    #[test]
    fn rate_limit_bounds_the_batch_and_the_default_prefetch() {
        let rate_limit = Some(RateLimit { messages: 10, per: Duration::from_mins(1) });
        let mut settings = Settings { rate_limit, max_batch: 50, ..Settings::default() };
        settings.resolve(false);
        assert_eq!((settings.max_batch, settings.sizes(8, None)), (1, Ok(Sizes { lanes: 4, prefetch: 10 })));
    }

    #[test]
    fn zero_is_refused() {
        for settings in [
            Settings { lanes: Some(0), ..Settings::default() },
            Settings { max_batch: 0, ..Settings::default() },
            Settings { deadline: Some(Duration::ZERO), ..Settings::default() },
            Settings { check_every: Duration::ZERO, ..Settings::default() },
            Settings { stuck_after: Duration::ZERO, ..Settings::default() },
            Settings { max_body_size: 0, ..Settings::default() },
        ] {
            assert!(matches!(settings.sizes(8, None), Err(ConfigError::Zero { .. })), "{settings:?}");
        }
    }
}
