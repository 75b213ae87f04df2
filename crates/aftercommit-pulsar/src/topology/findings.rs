//! Finds the topic settings that can lose or repeat messages.

mod retry;

use std::time::Duration;

use aftercommit_core::{Finding, Subscription};

use super::settings::Settings;
use crate::config::{Config, SubscriptionType};

pub(super) use retry::retry;

pub(super) const NON_PERSISTENT: &str =
    "a non-persistent topic loses messages whenever the consumer restarts or falls behind";

/// The names by which a subscription accepts the settings that `accept_message_loss` accepts too.
const EVICTION: &str = "backlogQuota";
const IDLE_DELETION: &str = "inactiveTopicDeleteMode";

const OPT_OUT: &str = "or opt out of the order of keys with Subscription::unordered(), or with unordered = true in a config file";

/// A setting that removes messages before they are consumed.
struct Removal {
    setting: &'static str,
    what: String,
    fix: &'static str,
}

impl Removal {
    fn risk(self, place: &str) -> Finding {
        Finding::risk(place, self.what, self.fix)
    }

    /// For a source topic, whose subscription may accept the setting.
    fn drops_messages(self, subscription: &Subscription, place: &str) -> Finding {
        Finding::drops_messages(subscription, self.setting, place, self.what, self.fix)
    }
}

/// All findings for a source topic.
pub(super) fn source(
    place: &str,
    settings: &Settings,
    config: &Config,
    subscription: &Subscription,
) -> Vec<Finding> {
    let mut found = drops(place, settings, config, subscription);
    let prefetch = subscription.prefetch;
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
    found.extend(members(place, settings, config, subscription));
    found
}

/// The settings with which a source topic deletes unread messages. An expiry of a day or more is only a risk.
fn drops(place: &str, settings: &Settings, config: &Config, subscription: &Subscription) -> Vec<Finding> {
    let mut subscription = subscription.clone();
    if config.accept_message_loss {
        subscription = subscription.allow_unsafe_setting(EVICTION).allow_unsafe_setting(IDLE_DELETION);
    }
    let after = |time: Duration, removal: Removal| {
        if time < Finding::MIN_EXPIRY {
            removal.drops_messages(&subscription, place)
        } else {
            removal.risk(place)
        }
    };
    let mut found: Vec<_> =
        removals(settings).into_iter().map(|removal| removal.drops_messages(&subscription, place)).collect();
    if let Some(ttl) = settings.time_to_live {
        found.push(after(ttl, message_expiry(ttl, "a message that is not consumed by then")));
    }
    if let Some(idle) = settings.subscription_expiry.or(settings.applied_expiry) {
        found.push(after(idle, subscription_expiry(idle)));
    }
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
        .then(|| Finding::refuse(place, what, format!("remove subscription_type from the URL, {OPT_OUT}")))
}

/// Whether the subscription type prevents subscribing.
fn members(
    place: &str,
    settings: &Settings,
    config: &Config,
    subscription: &Subscription,
) -> Option<Finding> {
    let own = config.subscription_type.unwrap_or_default();
    let is_ordered = subscription.requires_order && own == SubscriptionType::Failover;
    if !settings.allows(own) {
        let what =
            format!("subscriptions of the type {} are not enabled: nothing can be consumed", own.as_str());
        let other = if is_ordered { OPT_OUT } else { "or set Config::with_subscription_type" };
        return Some(Finding::refuse(place, what, format!("enable it, {other}")));
    }
    let other = settings.type_in_use.as_ref().filter(|kind| *kind != own.as_str())?;
    let what = format!(
        "the subscription has consumers of the type {other}, so one of the type {} cannot join",
        own.as_str()
    );
    let fix = if is_ordered {
        format!("stop them first, so that the subscription becomes Failover and keeps the order, {OPT_OUT}")
    } else {
        "use the same type for all consumers, or stop the others first".to_owned()
    };
    Some(Finding::refuse(place, what, fix))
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

/// Settings that remove messages before they are consumed, however young they are.
fn removals(settings: &Settings) -> Vec<Removal> {
    let mut found = Vec::new();
    if settings.evicts_unread {
        found.push(Removal {
            setting: EVICTION,
            what: "its backlog quota evicts unconsumed messages (consumer_backlog_eviction)".to_owned(),
            fix: "set the quota's policy to producer_request_hold",
        });
    }
    if settings.deleted_when_read {
        let what = "it is deleted with its subscriptions once it has no backlog and no connected client: messages \
                    published afterwards have no subscription";
        found.push(Removal {
            setting: IDLE_DELETION,
            what: what.to_owned(),
            fix: "set inactiveTopicDeleteMode to delete_when_no_subscriptions",
        });
    }
    found
}

fn message_expiry(ttl: Duration, subject: &str) -> Removal {
    let what = format!("messages expire after {} (messageTTL): {subject} is lost", time(ttl));
    Removal { setting: "messageTTL", what, fix: "set messageTTL to 0" }
}

/// For a subscription that usually has consumers.
fn subscription_expiry(idle: Duration) -> Removal {
    let what = format!(
        "its subscription is deleted after {} without a consumer: messages published before the consumer returns are lost",
        time(idle)
    );
    let fix = "set subscriptionExpirationTime to 0, or to at least a day and more than the longest outage";
    Removal { setting: "subscriptionExpirationTime", what, fix }
}

/// Refuses the [`removals`] of a retry or dead-letter topic, which no subscription can accept.
fn unread(place: &str, settings: &Settings) -> Vec<Finding> {
    removals(settings).into_iter().map(|removal| Finding::refuse(place, removal.what, removal.fix)).collect()
}

fn lifetime(place: &str, settings: &Settings, subject: &str) -> Option<Finding> {
    Some(message_expiry(settings.time_to_live?, subject).risk(place))
}

fn expiry(place: &str, settings: &Settings) -> Option<Finding> {
    let idle = settings.subscription_expiry.or(settings.applied_expiry)?;
    Some(subscription_expiry(idle).risk(place))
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
