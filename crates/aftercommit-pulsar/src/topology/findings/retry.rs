//! What settings can do to messages that wait for their next attempt.

use std::time::Duration;

use aftercommit_core::Finding;

use super::{expiry, lifetime, time, unread};
use crate::config::SubscriptionType;
use crate::topology::settings::{Delays, Settings};

/// What the retry topic's settings may do. `longest`: so long messages are to wait there, if any are.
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
            "enable it for this topic: it is read so, whatever the type of the other subscription",
        ));
    }
    match (settings.time_to_live, longest) {
        (Some(ttl), Some(longest)) if ttl <= longest => {
            let what = format!(
                "messages live for {} (messageTTL), and some wait up to {} for their next attempt: they vanish before it",
                time(ttl),
                time(longest)
            );
            found.push(Finding::refuse(place, what, "set messageTTL to 0"));
        }
        _ => found.extend(lifetime(place, settings, "a message that is not read by then")),
    }
    found.extend(expiry(place, settings));
    found.extend(longest.and_then(|longest| delayed_delivery(place, delays, longest)));
    found
}

/// What the broker does instead of keeping messages back for so long.
fn delayed_delivery(place: &str, delays: Delays, longest: Duration) -> Option<Finding> {
    if !delays.enabled {
        let what = "delayed delivery is switched off: what waits for its next attempt waits in the consumers' memory, with places \
                    of the prefetch";
        return Some(Finding::warn(
            place,
            what,
            "switch it on (delayedDelivery of the topic, or delayedDeliveryEnabled)",
        ));
    }
    let max = delays.longest.filter(|max| *max < longest)?;
    let what = format!(
        "no message is taken that waits longer than {} (maxDeliveryDelayInMillis), and some wait up to {} for their next attempt",
        time(max),
        time(longest)
    );
    Some(Finding::refuse(place, what, "set it to 0, or shorter delays in the retry policy"))
}
