//! The names of a consumer's retry tiers.

use std::time::Duration;

use aftercommit_core::Subscription;

/// A retry tier: a topic that one consumer reads after a fixed delay.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Retry {
    pub(crate) topic: String,
    pub(crate) delay: Duration,
}

/// Units and their length in milliseconds, largest first.
const UNITS: [(&str, u128); 4] = [("h", 3_600_000), ("min", 60_000), ("s", 1000), ("ms", 1)];

/// The tier for this delay. A zero delay means immediate redelivery.
pub(crate) fn retry(subscription: &Subscription, after: Duration) -> Retry {
    let at_once = format!("{}.{}.retry", subscription.source, subscription.consumer.in_letters());
    if after.is_zero() {
        return Retry { topic: at_once, delay: after };
    }
    let (suffix, delay) = format_delay(after);
    Retry { topic: format!("{at_once}.{suffix}"), delay }
}

/// The tiers that a subscription needs: the immediate one, and one per delay of its retry policy.
pub(crate) fn retries(subscription: &Subscription) -> Vec<Retry> {
    if !subscription.has_failures_at_broker() {
        return Vec::new();
    }
    let delays = [Duration::ZERO].into_iter().chain(subscription.retry.tiers());
    let mut retries: Vec<_> = delays.map(|delay| retry(subscription, delay)).collect();
    retries.dedup();
    retries
}

/// Recognises a tier of this subscription by name. One from an earlier deployment may still hold messages.
pub(crate) fn former(subscription: &Subscription, topic: &str) -> Option<Retry> {
    let at_once = retry(subscription, Duration::ZERO).topic;
    let delay = match topic.strip_prefix(&at_once)? {
        "" => Duration::ZERO,
        suffix => parse_delay(suffix.strip_prefix('.')?)?,
    };
    Some(Retry { topic: topic.to_owned(), delay })
}

/// The `<source>.<consumer>` of a name that has the form of a retry topic.
pub(super) fn owner(topic: &str) -> Option<&str> {
    let delayed = topic.rsplit_once('.').filter(|(_, suffix)| parse_delay(suffix).is_some());
    delayed.map_or(topic, |(rest, _)| rest).strip_suffix(".retry")
}

/// Rounds the delay up to milliseconds and formats it in the largest exact unit.
fn format_delay(delay: Duration) -> (String, Duration) {
    let millis = delay.as_nanos().div_ceil(1_000_000);
    let exact = UNITS.iter().find(|(_, size)| millis.is_multiple_of(*size));
    let suffix =
        exact.map_or_else(|| format!("{millis}ms"), |(unit, size)| format!("{}{unit}", millis / size));
    (suffix, Duration::from_millis(u64::try_from(millis).unwrap_or(u64::MAX)))
}

fn parse_delay(suffix: &str) -> Option<Duration> {
    let (number, unit) = suffix.split_at(suffix.find(|c: char| !c.is_ascii_digit())?);
    let (_, size) = UNITS.iter().find(|(known, _)| *known == unit)?;
    let millis = number.parse::<u128>().ok()?.checked_mul(*size)?;
    Some(Duration::from_millis(u64::try_from(millis).ok()?))
}

#[cfg(test)]
mod tests {
    use aftercommit_core::RetryPolicy;
    use proptest::prelude::*;

    use super::*;

    fn subscription(delays: &[Duration]) -> Subscription {
        let policy = RetryPolicy::new(delays).unwrap().with_max_local_delay(Duration::ZERO);
        Subscription::new("billing", "orders").unwrap().failures_at_broker().with_retry(policy)
    }

    #[test]
    fn each_delay_has_one_name() {
        let millis = Duration::from_millis;
        let delays = [30_000, 300_000, 1_800_000, 1500, 3_600_000, 5_400_000, 90_000].map(millis);
        let topics: Vec<_> = retries(&subscription(&delays)).into_iter().map(|retry| retry.topic).collect();
        let suffix = ["", ".1500ms", ".30s", ".90s", ".5min", ".30min", ".1h", ".90min"];
        assert_eq!(topics, suffix.map(|suffix| format!("orders.billing.retry{suffix}")));
        let almost = retries(&subscription(&[Duration::from_micros(1500), millis(2)]));
        assert_eq!(almost.len(), 2, "delays that round to the same millisecond share a tier");
        assert_eq!(almost[1], Retry { topic: "orders.billing.retry.2ms".to_owned(), delay: millis(2) });
    }

    #[test]
    fn unrelated_topics_are_not_former_tiers() {
        let subscription = subscription(&[]);
        let known = |topic: &str| former(&subscription, topic).map(|retry| retry.delay);
        assert_eq!(known("orders.billing.retry.5min"), Some(Duration::from_secs(300)));
        assert_eq!(known("orders.billing.retry"), Some(Duration::ZERO));
        for foreign in [
            "orders.billing.retry2",
            "orders.billing.dead",
            "orders.billing.retry.dead",
            "orders.billing.retry.retry",
            "orders.billing.retry.5min.dead",
            "orders.billing.retry.5",
            "orders.billing.retry.min",
            "orders.billing.retry.99999999999999999999999999999999999999999h",
            "orders.billing2.retry.5min",
        ] {
            assert_eq!(known(foreign), None, "{foreign}");
        }
    }

    proptest! {
        #[test]
        fn delay_round_trips_through_the_topic_suffix(millis in 1_u64..u64::MAX) {
            let (suffix, delay) = format_delay(Duration::from_millis(millis));
            prop_assert_eq!(delay, Duration::from_millis(millis));
            prop_assert_eq!(parse_delay(&suffix), Some(delay));
        }
    }
}
