//! The retry policy for failed messages.

use std::time::Duration;

use crate::config_error::ConfigError;
use crate::failure::FailureClass;

/// What happens after a failure.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Next {
    /// Retry after at least this delay.
    After(Duration),
    /// The attempts are exhausted.
    Exhausted,
}

/// The delays between the attempts of a message.
///
/// Failures are counted in the database per (consumer, message id), so restarts, other instances and forged headers do
/// not affect the count.
///
/// By default, a retry waits in the database. With [failures at the broker](crate::Subscription::failures_at_broker), the message
/// is held in the client for a short delay, and occupies a prefetch slot. For a longer one it waits in a **retry tier**: a queue
/// or topic that belongs to this consumer and leads back to it. Tiers are declared and checked with the subscription.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RetryPolicy {
    delays: Vec<Duration>,
    class_delays: Vec<(FailureClass, Vec<Duration>)>,
    max_held: Duration,
    starts: u32,
    pub(crate) blocking: Blocking,
}

/// What the later messages of a failed message's key wait for.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Blocking {
    Nothing,
    Retries,
    DeadLetters,
}

/// The default for [`RetryPolicy::with_max_local_delay`].
const DEFAULT_MAX_HELD: Duration = Duration::from_secs(5);

/// The default for [`RetryPolicy::with_crash_limit`].
const DEFAULT_MAX_STARTS: u32 = 3;

impl RetryPolicy {
    /// Creates a policy with one delay per retry. The failure after the last delay is final, so an empty list disables
    /// retries.
    ///
    /// # Errors
    /// [`ConfigError`] if a delay is zero, which would be a busy loop.
    pub fn new(delays: impl Into<Vec<Duration>>) -> Result<Self, ConfigError> {
        Ok(Self { delays: checked(delays)?, ..Self::default() })
    }

    /// Sets the delays for one failure class.
    ///
    /// By default, transient failures use the delays of [`new`](Self::new) and other classes are not retried. All
    /// classes share one count: after two failures of another class, the third delay applies.
    ///
    /// # Errors
    /// [`ConfigError`] when a delay is zero.
    pub fn with_class(
        mut self,
        class: FailureClass,
        delays: impl Into<Vec<Duration>>,
    ) -> Result<Self, ConfigError> {
        let delays = checked(delays)?;
        self.class_delays.retain(|(known, _)| *known != class);
        self.class_delays.push((class, delays));
        Ok(self)
    }

    /// Sets the longest delay for which a message is held in the client. Default: 5 s.
    ///
    /// Holding is fast and needs no copy, but occupies a prefetch slot. With zero, every retry uses a tier.
    #[must_use]
    pub const fn with_max_local_delay(mut self, longest: Duration) -> Self {
        self.max_held = longest;
        self
    }

    /// Sets how often the process may die while handling a message before the message is dead-lettered. Default: 3. The
    /// first delivery is not counted, because the message is not yet suspect.
    ///
    /// # Errors
    /// [`ConfigError::Zero`] if `starts` is 0.
    pub fn with_crash_limit(mut self, starts: u32) -> Result<Self, ConfigError> {
        if starts == 0 {
            return Err(ConfigError::Zero { what: "the maximum number of starts per message" });
        }
        self.starts = starts;
        Ok(self)
    }

    /// Preserves key order across retries, but not across dead letters. A policy that states no blocking
    /// gets that of its subscription's [order](crate::KeyOrder).
    ///
    /// While a message waits for a retry, all later messages with its key wait until it is applied or dead-lettered. With
    /// [failures in the database](crate::Subscription::failures_in_database), any number can wait there. Otherwise they are held in
    /// the client, and stop other keys once they fill the prefetch.
    #[must_use]
    pub const fn blocking_keys(mut self) -> Self {
        if !self.blocks_keys() {
            self.blocking = Blocking::Retries;
        }
        self
    }

    /// Like [`blocking_keys`](Self::blocking_keys), and a key also stays blocked behind its dead letter until an operator replays or
    /// discards that. It needs [failures in the database](crate::Subscription::failures_in_database).
    #[must_use]
    pub const fn blocking_dead_letters(mut self) -> Self {
        self.blocking = Blocking::DeadLetters;
        self
    }

    /// Returns `true` if [`blocking_dead_letters`](Self::blocking_dead_letters) is set.
    #[must_use]
    pub const fn dead_letters_block(&self) -> bool {
        matches!(self.blocking, Blocking::DeadLetters)
    }

    /// Returns what follows failure number `failures` (from 1), which has the given class.
    #[must_use]
    pub fn next(&self, class: FailureClass, failures: u32) -> Next {
        let index = usize::try_from(failures.max(1) - 1).unwrap_or(usize::MAX);
        self.delays_of(class).get(index).map_or(Next::Exhausted, |delay| Next::After(*delay))
    }

    fn delays_of(&self, class: FailureClass) -> &[Duration] {
        match self.class_delays.iter().find(|(known, _)| *known == class) {
            Some((_, delays)) => delays,
            None if class.is_retryable() => &self.delays,
            None => &[],
        }
    }

    /// Returns the distinct delays that use a retry tier, shortest first.
    #[must_use]
    pub fn tiers(&self) -> Vec<Duration> {
        let mut tiers: Vec<_> = self.all().filter(|delay| self.is_tier(*delay)).collect();
        tiers.sort_unstable();
        tiers.dedup();
        tiers
    }

    /// Returns `true` if this delay uses a retry tier instead of being held in the client.
    #[must_use]
    pub fn is_tier(&self, delay: Duration) -> bool {
        !self.blocks_keys() && delay > self.max_held
    }

    /// Returns `true` if [`blocking_keys`](Self::blocking_keys) is set.
    #[must_use]
    pub const fn blocks_keys(&self) -> bool {
        !matches!(self.blocking, Blocking::Nothing)
    }

    /// Returns the limit set by [`with_crash_limit`](Self::with_crash_limit).
    #[must_use]
    pub const fn starts(&self) -> u32 {
        self.starts
    }

    /// Returns the longest delay that is held in the client, or zero if there is none.
    #[must_use]
    pub fn longest_held(&self) -> Duration {
        self.all().filter(|delay| !self.is_tier(*delay)).max().unwrap_or_default()
    }

    /// Returns the longest time between the first and last attempt. Records of a message must be kept for longer.
    #[must_use]
    pub fn longest(&self) -> Duration {
        let sum = |delays: &[Duration]| {
            delays.iter().fold(Duration::ZERO, |sum: Duration, delay| sum.saturating_add(*delay))
        };
        let class_delays = self.class_delays.iter().map(|(_, delays)| sum(delays));
        class_delays.fold(sum(&self.delays), Duration::max)
    }

    fn all(&self) -> impl Iterator<Item = Duration> {
        let class_delays = self.class_delays.iter().flat_map(|(_, delays)| delays);
        self.delays.iter().chain(class_delays).copied()
    }
}

fn checked(delays: impl Into<Vec<Duration>>) -> Result<Vec<Duration>, ConfigError> {
    let delays = delays.into();
    if delays.iter().any(Duration::is_zero) {
        return Err(ConfigError::Zero { what: "retry delay" });
    }
    Ok(delays)
}

impl Default for RetryPolicy {
    /// Retries after 30 seconds, 5 minutes and 30 minutes. The fourth failure is final.
    fn default() -> Self {
        Self {
            delays: [30, 300, 1800].map(Duration::from_secs).to_vec(),
            class_delays: Vec::new(),
            max_held: DEFAULT_MAX_HELD,
            starts: DEFAULT_MAX_STARTS,
            blocking: Blocking::Nothing,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SECOND: Duration = Duration::from_secs(1);

    #[test]
    fn default_policy_is_exhausted_at_the_fourth_failure() {
        let policy = RetryPolicy::default();
        let next = |failures| policy.next(FailureClass::Transient, failures);
        assert_eq!(next(1), Next::After(Duration::from_secs(30)));
        assert_eq!(next(3), Next::After(Duration::from_secs(1800)));
        assert_eq!(next(4), Next::Exhausted);
        assert_eq!(next(u32::MAX), Next::Exhausted);
        assert_eq!(policy.next(FailureClass::Poison, 1), Next::Exhausted);
    }

    #[test]
    fn zero_delay_is_refused() {
        assert!(RetryPolicy::new([Duration::ZERO]).is_err());
        assert!(RetryPolicy::default().with_class(FailureClass::Invariant, [Duration::ZERO]).is_err());
        assert!(RetryPolicy::default().with_crash_limit(0).is_err());
        assert_eq!(RetryPolicy::new([]).unwrap().next(FailureClass::Transient, 1), Next::Exhausted);
    }

    #[test]
    fn each_failure_class_has_its_own_delays() {
        let policy = RetryPolicy::new([SECOND]).unwrap();
        let policy = policy.with_class(FailureClass::Invariant, [SECOND * 9; 2]).unwrap();
        assert_eq!(policy.next(FailureClass::Invariant, 2), Next::After(SECOND * 9));
        assert_eq!(policy.next(FailureClass::Transient, 2), Next::Exhausted);
        assert_eq!((policy.longest(), policy.tiers()), (SECOND * 18, vec![SECOND * 9]));
        let none = policy.with_class(FailureClass::Transient, []).unwrap();
        assert_eq!(none.next(FailureClass::Transient, 1), Next::Exhausted);
    }

    #[test]
    fn long_delays_are_tiers_unless_keys_are_blocked() {
        let policy = RetryPolicy::new([SECOND * 60, SECOND, SECOND * 6, SECOND * 60]).unwrap();
        assert_eq!(policy.tiers(), [SECOND * 6, SECOND * 60]);
        assert_eq!(policy.longest_held(), SECOND);
        assert_eq!(
            policy.clone().with_max_local_delay(Duration::ZERO).tiers(),
            [SECOND, SECOND * 6, SECOND * 60]
        );
        let blocking = policy.blocking_keys();
        assert_eq!((blocking.tiers(), blocking.longest_held()), (vec![], SECOND * 60));
    }
}
