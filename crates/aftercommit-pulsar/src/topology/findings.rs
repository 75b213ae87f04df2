//! Finds the topic settings that can lose or repeat messages.

mod retry;

use std::time::Duration;

use aftercommit_core::Finding;

use super::settings::Settings;
use crate::config::{Config, SubscriptionType};

pub(super) use retry::retry;

pub(super) const NON_PERSISTENT: &str =
    "a non-persistent topic loses messages whenever the consumer restarts or falls behind";

/// All findings for a source topic.
pub(super) fn source(
    place: &str,
    settings: &Settings,
    config: &Config,
    prefetch: Option<u16>,
) -> Vec<Finding> {
    let overridable = |finding: Finding| {
        let fix = finding.fix().to_owned();
        if config.accept_message_loss {
            Finding::risk(finding.place, finding.what, fix)
        } else {
            Finding::refuse(finding.place, finding.what, format!("{fix}, or set accept_message_loss=true"))
        }
    };
    let mut found: Vec<_> = unread(place, settings).into_iter().map(overridable).collect();
    found.extend(lifetime(place, settings, "a message that is not consumed by then"));
    found.extend(expiry(place, settings));
    if let Some(kept) = settings.retention
        && kept > config.dedup_window
    {
        let what = format!(
            "acknowledged messages are retained {}: if inbox records are pruned after {}, older messages are handled \
             again when the subscription is reset or recreated",
            if kept == Duration::MAX { "indefinitely".to_owned() } else { format!("for {}", time(kept)) },
            time(config.dedup_window)
        );
        let fix = "raise the inbox retention (without one, dedup_window in the URL), or lower the topic's";
        found.push(Finding::warn(place, what, fix));
    }
    if let (Some(max), Some(prefetch)) = (settings.unsettled_per_member, prefetch)
        && max < u64::from(prefetch)
    {
        let what =
            format!("a consumer may have {max} unacknowledged messages, but the prefetch is {prefetch}");
        found.push(Finding::warn(place, what, "set maxUnackedMessagesOnConsumer to the prefetch or more"));
    }
    if let (Some(max), Some(prefetch)) = (settings.unsettled_of_all, prefetch)
        && max < u64::from(prefetch)
    {
        let what = format!(
            "all consumers together may have {max} unacknowledged messages, but the prefetch is {prefetch}"
        );
        let fix = "set maxUnackedMessagesOnSubscription to at least the total prefetch of all consumers";
        found.push(Finding::warn(place, what, fix));
    }
    found.extend(members(place, settings, config));
    found
}

/// Whether an expired subscription, declared again, would redeliver messages that the inbox has pruned.
pub(super) fn replay(place: &str, settings: &Settings, inbox: Duration) -> Option<Finding> {
    let expiry = settings.subscription_expiry.or(settings.applied_expiry)?;
    Finding::replay_after_downtime(place, inbox, settings.retention?, expiry)
}

/// Whether the configured type contradicts an ordered subscription. `Key_Shared` can reorder when its consumers change.
pub(super) fn order(place: &str, kind: SubscriptionType) -> Option<Finding> {
    let what =
        format!("an ordered subscription needs the type Failover, but {} is configured", kind.as_str());
    matches!(kind, SubscriptionType::Shared | SubscriptionType::KeyShared)
        .then(|| Finding::refuse(place, what, "remove subscription_type from the URL"))
}

/// Whether the subscription type prevents subscribing.
fn members(place: &str, settings: &Settings, config: &Config) -> Option<Finding> {
    let own = config.subscription_type.unwrap_or_default();
    if !settings.allows(own) {
        let what =
            format!("subscriptions of the type {} are not enabled: nothing can be consumed", own.as_str());
        return Some(Finding::refuse(place, what, "enable it, or set Config::with_subscription_type"));
    }
    let other = settings.type_in_use.as_ref().filter(|kind| *kind != own.as_str())?;
    let what = format!(
        "the subscription has consumers of the type {other}, so one of the type {} cannot join",
        own.as_str()
    );
    Some(Finding::refuse(place, what, "use the same type for all consumers, or stop the others first"))
}

/// All findings for a dead-letter topic, which usually has no consumer connected.
pub(super) fn dead_letters(place: &str, settings: &Settings) -> Vec<Finding> {
    let mut found = unread(place, settings);
    found.extend(lifetime(place, settings, "a dead letter"));
    if let Some(expiry) = settings.subscription_expiry {
        let what = format!(
            "its subscription, which is usually idle, is deleted after {} without a consumer, and all dead letters with it",
            time(expiry)
        );
        found.push(Finding::refuse(place, what, "set subscriptionExpirationTime of the namespace to 0"));
    } else if let Some(expiry) = settings.applied_expiry {
        let what = format!(
            "the broker's default or the topic's policy deletes its subscription after {} without a reader: dead letters \
             are lost, and with retention the discarded and replayed ones return",
            time(expiry)
        );
        let fix = "run `pulsar-admin namespaces set-subscription-expiration-time -t 0 <namespace>` and remove the \
                   topic's own subscriptionExpirationTime";
        found.push(Finding::risk(place, what, fix));
    }
    found
}

/// Settings that remove messages before they are consumed.
fn unread(place: &str, settings: &Settings) -> Vec<Finding> {
    let mut found = Vec::new();
    if settings.evicts_unread {
        let what = "its backlog quota evicts unconsumed messages (consumer_backlog_eviction)";
        found.push(Finding::refuse(place, what, "set the quota's policy to producer_request_hold"));
    }
    if settings.deleted_when_read {
        let what = "it is deleted with its subscriptions once it has no backlog and no connected client: messages \
                    published afterwards have no subscription";
        found.push(Finding::refuse(
            place,
            what,
            "set inactiveTopicDeleteMode to delete_when_no_subscriptions",
        ));
    }
    found
}

fn lifetime(place: &str, settings: &Settings, subject: &str) -> Option<Finding> {
    let ttl = time(settings.time_to_live?);
    let what = format!("messages expire after {ttl} (messageTTL): {subject} is lost");
    Some(Finding::risk(place, what, "set messageTTL to 0"))
}

/// Subscription expiry, for a subscription that usually has consumers.
fn expiry(place: &str, settings: &Settings) -> Option<Finding> {
    let expiry = time(settings.subscription_expiry.or(settings.applied_expiry)?);
    let what = format!(
        "its subscription is deleted after {expiry} without a consumer: messages published before the consumer returns are lost"
    );
    Some(Finding::risk(place, what, "set subscriptionExpirationTime to more than the longest outage"))
}

/// Formats a duration in the largest exact unit.
fn time(duration: Duration) -> String {
    match duration.as_secs() {
        secs if secs > 0 && secs % 86_400 == 0 => format!("{} d", secs / 86_400),
        secs if secs > 0 && secs % 3600 == 0 => format!("{} h", secs / 3600),
        secs if secs > 0 && secs % 60 == 0 => format!("{} min", secs / 60),
        secs if duration.subsec_millis() == 0 => format!("{secs} s"),
        _ => format!("{} ms", duration.as_millis()),
    }
}
