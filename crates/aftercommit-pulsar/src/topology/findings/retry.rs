//! Findings for retry topics.

use std::time::Duration;

use aftercommit_core::Finding;

use super::{expiry, lifetime, time, unread};
use crate::config::SubscriptionType;
use crate::topology::settings::{Delays, Settings};

/// All findings for a retry topic. `longest` is the longest retry delay, if the policy has tiers.
pub(in crate::topology) fn retry(
    place: &str,
    settings: &Settings,
    delays: Delays,
    longest: Option<Duration>,
) -> Vec<Finding> {
    let mut found = unread(place, settings);
    if !settings.allows(SubscriptionType::Shared) {
        let what = "subscriptions of the type Shared are not enabled: nothing can be consumed";
        found.push(Finding::refuse(
            place,
            what,
            "enable it for this topic: the retry topic is always consumed with a Shared subscription",
        ));
    }
    match (settings.time_to_live, longest) {
        (Some(ttl), Some(longest)) if ttl <= longest => {
            let what = format!(
                "messages expire after {} (messageTTL), but some wait up to {} for their next attempt and are lost",
                time(ttl),
                time(longest)
            );
            found.push(Finding::refuse(place, what, "set messageTTL to 0"));
        }
        _ => found.extend(lifetime(place, settings, "a message that is not consumed by then")),
    }
    found.extend(expiry(place, settings));
    found.extend(longest.and_then(|longest| delayed_delivery(place, delays, longest)));
    found
}

/// Whether the broker supports delivery delays as long as `longest`.
fn delayed_delivery(place: &str, delays: Delays, longest: Duration) -> Option<Finding> {
    if !delays.enabled {
        let what = "delayed delivery is disabled: messages wait for their next attempt in the consumers' memory and occupy \
                    prefetch slots";
        return Some(Finding::warn(
            place,
            what,
            "enable it with the topic's delayedDelivery policy or the broker's delayedDeliveryEnabled",
        ));
    }
    let max = delays.longest.filter(|max| *max < longest)?;
    let what = format!(
        "delays longer than {} are rejected (maxDeliveryDelayInMillis), but some messages wait up to {} for their next attempt",
        time(max),
        time(longest)
    );
    Some(Finding::refuse(place, what, "set it to 0, or shorten the delays in the retry policy"))
}
