//! Retry tiers: the queues where failed messages wait for their next attempt.

use std::time::Duration;

use aftercommit_core::{ConfigError, Subscription};

/// In milliseconds, about 49 days. RabbitMQ 3.10 accepts longer TTLs, but they are untested.
const MAX_TTL: u32 = u32::MAX;

/// The queue for one retry delay. When a message expires there, the broker moves it back to the source queue.
#[derive(Debug)]
pub(super) struct Tier {
    pub(super) queue: String,
    /// How long a message waits, in milliseconds.
    pub(super) ttl: u32,
}

/// The name includes the delay, because a queue's arguments cannot be changed: each delay needs its own queue.
pub(crate) fn tier_queue(subscription: &Subscription, delay: Duration) -> String {
    format!("{}{}", tier_prefix(subscription), format_delay(millis(delay)))
}

pub(super) fn tier_prefix(subscription: &Subscription) -> String {
    format!("{}.{}.retry.", subscription.source, subscription.consumer)
}

/// Recognises a tier of any retry policy by its name.
pub(super) fn is_tier(subscription: &Subscription, queue: &str) -> bool {
    let Some(delay) = queue.strip_prefix(&tier_prefix(subscription)) else { return false };
    let unit = delay.trim_start_matches(|c: char| c.is_ascii_digit());
    unit.len() < delay.len() && matches!(unit, "h" | "min" | "s" | "ms")
}

/// The tiers that the subscription needs. The broker drains any others into the source by itself.
pub(super) fn tiers(subscription: &Subscription) -> Result<Vec<Tier>, ConfigError> {
    let mut tiers = Vec::new();
    if !subscription.has_failures_at_broker() {
        return Ok(tiers);
    }
    for delay in subscription.retry.tiers() {
        let found = millis(delay);
        let too_large = |_| ConfigError::TooLarge {
            what: "a retry delay in milliseconds",
            found: usize::try_from(found).unwrap_or(usize::MAX),
            max: usize::try_from(MAX_TTL).unwrap_or(usize::MAX),
        };
        tiers.push(Tier {
            queue: tier_queue(subscription, delay),
            ttl: u32::try_from(found).map_err(too_large)?,
        });
    }
    // Delays that round to the same millisecond share a queue.
    tiers.dedup_by_key(|tier| tier.ttl);
    Ok(tiers)
}

/// Rounds up, because the broker counts whole milliseconds and a retry must not be early.
const fn millis(delay: Duration) -> u128 {
    delay.as_nanos().div_ceil(1_000_000)
}

/// Uses the largest exact unit, so that each delay has one name: `1500ms`, `30s`, `5min`, `2h`.
fn format_delay(millis: u128) -> String {
    let units = [(3_600_000, "h"), (60_000, "min"), (1_000, "s")];
    let unit = units.into_iter().find(|(size, _)| millis.is_multiple_of(*size));
    let (size, unit) = unit.unwrap_or((1, "ms"));
    format!("{}{unit}", millis / size)
}

/// The settings that route expired messages back to the source, as (policy key, value, consequence of another value).
/// The matching argument has the prefix `x-`.
pub(super) const fn return_route(source: &str) -> [(&'static str, &str, &'static str); 4] {
    const MISROUTED: &str = "messages do not return to this consumer";
    const LOST: &str = "a message can be lost while it returns to the source queue";
    [
        // The default exchange routes by queue name, so no other queue receives the retry.
        ("dead-letter-exchange", "", MISROUTED),
        ("dead-letter-routing-key", source, MISROUTED),
        ("dead-letter-strategy", "at-least-once", LOST),
        // With any other mode, the broker falls back to at-most-once dead-lettering.
        ("overflow", "reject-publish", LOST),
    ]
}

#[cfg(test)]
mod tests {
    use aftercommit_core::RetryPolicy;

    use super::*;

    fn subscription(delays: impl Into<Vec<Duration>>) -> Subscription {
        let retry = RetryPolicy::new(delays).unwrap().with_max_local_delay(Duration::ZERO);
        Subscription::new("billing", "orders").unwrap().failures_at_broker().with_retry(retry)
    }

    #[test]
    fn each_delay_has_one_name() {
        for (millis, name) in [
            (1, "1ms"),
            (1_500, "1500ms"),
            (30_000, "30s"),
            (90_000, "90s"),
            (300_000, "5min"),
            (5_400_000, "90min"),
            (7_200_000, "2h"),
            (86_400_000, "24h"),
        ] {
            let delay = Duration::from_millis(millis);
            let queue = tier_queue(&subscription([]), delay);
            assert_eq!(queue, format!("orders.billing.retry.{name}"));
        }
    }

    #[test]
    fn fractions_of_a_millisecond_are_rounded_up() {
        let delays = [1_000_001, 1_500_000, 2_000_000].map(Duration::from_nanos);
        let tiers = tiers(&subscription(delays)).unwrap();
        let [tier] = &tiers[..] else { panic!("{tiers:?}") };
        assert_eq!((tier.ttl, tier.queue.as_str()), (2, "orders.billing.retry.2ms"));
        assert!(delays.iter().all(|delay| tier_queue(&subscription([]), *delay) == tier.queue));
    }

    #[test]
    fn delay_beyond_32_bits_is_refused_with_the_maximum() {
        let longest = Duration::from_millis(MAX_TTL.into());
        assert_eq!(tiers(&subscription([longest])).unwrap()[0].ttl, MAX_TTL);
        for longer in [longest + Duration::from_nanos(1), Duration::MAX] {
            let error = tiers(&subscription([longer])).unwrap_err();
            assert!(matches!(error, ConfigError::TooLarge { max: 4_294_967_295, .. }), "{error:?}");
        }
    }
}
