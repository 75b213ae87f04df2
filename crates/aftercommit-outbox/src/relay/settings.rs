//! Relay settings and their validation.

use std::collections::HashSet;
use std::time::Duration;

use aftercommit_core::driver::target::{DestinationLimit, RelayTarget};
use aftercommit_core::{Broker, ConfigError};

use crate::lane::traffic::IDLE_INTERVAL;
use crate::order::Orders;
use crate::recurring::Recurring;
use crate::sender::unroutable::AllowedUnroutable;

/// For how long published events are kept. A consumer's default retention allows for their republishing during that time.
pub(crate) const DEFAULT_RETENTION: Duration = Duration::from_hours(7 * 24);

#[derive(Clone, Debug)]
pub(crate) struct Settings {
    pub(crate) lanes: usize,
    pub(crate) batch: usize,
    pub(crate) in_flight: usize,
    pub(crate) lease: Duration,
    pub(crate) publish_timeout: Duration,
    pub(crate) attempts: u32,
    pub(crate) first_delay: Duration,
    pub(crate) max_delay: Duration,
    pub(crate) poll_every: Duration,
    /// Whether polls are quicker than `poll_every` after recent events.
    pub(crate) follows_traffic: bool,
    pub(crate) check_every: Duration,
    pub(crate) retention: Option<Duration>,
    pub(crate) shutdown_timeout: Duration,
    pub(crate) orders: Orders,
    pub(crate) allowed_unroutable: AllowedUnroutable,
    pub(crate) destinations: DestinationLimit,
    pub(crate) has_second_limit: bool,
    pub(crate) topic_prefix: String,
    pub(crate) recurring: Vec<Recurring>,
}

impl Default for Settings {
    fn default() -> Self {
        Self {
            lanes: 2,
            batch: 2000,
            in_flight: 200,
            lease: Duration::from_secs(10),
            publish_timeout: Duration::from_secs(30),
            attempts: 20,
            first_delay: Duration::from_secs(1),
            max_delay: Duration::from_secs(300),
            poll_every: IDLE_INTERVAL,
            follows_traffic: true,
            check_every: Duration::from_secs(15),
            retention: Some(DEFAULT_RETENTION),
            shutdown_timeout: Duration::from_secs(45),
            orders: Orders::default(),
            allowed_unroutable: AllowedUnroutable::default(),
            destinations: DestinationLimit::default(),
            has_second_limit: false,
            topic_prefix: String::new(),
            recurring: Vec::new(),
        }
    }
}

/// A batch renews its lease after a third of it, and checks that only twice a second.
const MIN_LEASE: Duration = Duration::from_secs(3);

impl Settings {
    pub(crate) fn limit_to(&mut self, destinations: DestinationLimit) {
        self.has_second_limit |= self.destinations != DestinationLimit::default();
        self.destinations = destinations;
    }

    pub(crate) fn target(&self, broker: &dyn Broker) -> RelayTarget {
        RelayTarget::new(broker.identity(), self.topic_prefix.clone(), self.destinations.clone())
    }

    pub(crate) fn check(&self) -> Result<(), ConfigError> {
        for (what, zero) in [
            ("lanes", self.lanes == 0),
            ("batch", self.batch == 0),
            ("in_flight", self.in_flight == 0),
            ("the publish timeout", self.publish_timeout.is_zero()),
            ("attempts", self.attempts == 0),
            ("the first delay", self.first_delay.is_zero()),
            ("poll_every", self.poll_every.is_zero()),
            ("check_every", self.check_every.is_zero()),
            ("keep_published", self.retention.is_some_and(|retention| retention.is_zero())),
            ("shutdown_timeout", self.shutdown_timeout.is_zero()),
        ] {
            if zero {
                return Err(ConfigError::Zero { what });
            }
        }
        let mut names = HashSet::new();
        if let Some(repeated) = self.recurring.iter().find(|it| !names.insert(it.name())) {
            let reason = format!("two have the name {}; give each its own", repeated.name());
            return Err(ConfigError::Invalid { what: "the list of recurring events", reason });
        }
        if self.has_second_limit {
            let reason = "a second call of only_destinations or except_destinations would replace the first; name all destinations in one";
            return Err(ConfigError::Invalid { what: "the relay's destinations", reason: reason.to_owned() });
        }
        if self.destinations == DestinationLimit::Only(Vec::new()) {
            return Err(ConfigError::Empty { what: "only_destinations" });
        }
        if self.lease < MIN_LEASE {
            return Err(ConfigError::TooSmall {
                what: "the lease in seconds",
                found: seconds(self.lease),
                least: seconds(MIN_LEASE),
                because: "lease renewal",
            });
        }
        Ok(())
    }
}

fn seconds(duration: Duration) -> usize {
    usize::try_from(duration.as_secs()).unwrap_or(usize::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lease_may_be_shorter_than_the_publish_timeout_but_must_allow_a_renewal() {
        Settings::default().check().unwrap();
        let with_lease = |seconds| Settings { lease: Duration::from_secs(seconds), ..Settings::default() };
        assert!(matches!(with_lease(2).check(), Err(ConfigError::TooSmall { found: 2, least: 3, .. })));
        with_lease(3).check().unwrap();
    }

    #[test]
    fn zero_is_refused() {
        for settings in [
            Settings { lanes: 0, ..Settings::default() },
            Settings { batch: 0, ..Settings::default() },
            Settings { in_flight: 0, ..Settings::default() },
            Settings { attempts: 0, ..Settings::default() },
            Settings { retention: Some(Duration::ZERO), ..Settings::default() },
            Settings { poll_every: Duration::ZERO, ..Settings::default() },
        ] {
            assert!(matches!(settings.check(), Err(ConfigError::Zero { .. })), "{settings:?}");
        }
    }
}
