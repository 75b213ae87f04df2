use std::time::Duration;

use aftercommit_core::{Finding, Severity};
use proptest::prelude::*;
use serde_json::json;

use super::findings::{self, dead_letters};
use super::inspect::read_position;
use super::settings::{Delays, Settings, deletes, evicts, in_use, kept};
use super::*;
use crate::config::SubscriptionType;
use crate::entry_id::EntryId;

fn config() -> Config {
    Config::new("pulsar://h/sales/eu").unwrap()
}

fn subscription(consumer: &str, topic: &str) -> Subscription {
    Subscription::new(consumer, topic).unwrap()
}

#[test]
fn topic_names_are_relative_to_the_namespace_or_fully_qualified() {
    let full = |name: &str| Topic::parse(name, &config()).map(|topic| topic.to_string());
    assert_eq!(full("orders").as_deref(), Some("persistent://sales/eu/orders"));
    assert_eq!(full("t/n/orders").as_deref(), Some("persistent://t/n/orders"));
    assert_eq!(full("persistent://t/n/o r:ö").as_deref(), Some("persistent://t/n/o r:ö"));
    let orders = Topic::parse("orders", &config()).unwrap();
    assert_eq!(orders.partition(2).to_string(), "persistent://sales/eu/orders-partition-2");
    for bad in [
        "",
        ".",
        "..",
        "a/b",
        "t/n/a/b",
        "t//a",
        "t/n/",
        "t n/n/a",
        "persistent://a",
        "non-persistent://t/n/a",
        "a\nb",
        &"x".repeat(256),
    ] {
        assert_eq!(full(bad), None, "{bad}");
    }
}

#[test]
fn each_consumer_has_its_own_subscription_retry_and_dead_letter_topics() {
    let names_of = |consumer, topic| names(&config(), &subscription(consumer, topic)).unwrap();
    let billing = names_of("billing", "orders");
    let locations = [&billing.source, &billing.retry, &billing.dead];
    assert_eq!(locations.map(|location| location.subscription.as_str()), ["billing"; 3]);
    assert_eq!(
        locations.map(|location| location.name.as_str()),
        ["orders", "orders.billing.retry", "orders.billing.dead"]
    );
    assert_eq!(billing.dead.topic.to_string(), "persistent://sales/eu/orders.billing.dead");
    assert_eq!(names_of("a b", "t/n/x").retry.topic.to_string(), "persistent://t/n/x.a_20b.retry");
    assert_eq!(dead_letter(&subscription("c", "t/n/x")), Destination::new("t/n/x.c.dead"));
    assert_eq!(retry(&subscription("c", "t/n/x")), Destination::new("t/n/x.c.retry"));
    let own = names(&config().with_subscription("s"), &subscription("c", "t")).unwrap();
    assert_eq!([own.source, own.retry, own.dead].map(|location| location.subscription), ["s", "c", "c"]);
}

#[test]
fn invalid_names_and_bindings_are_refused_locally() {
    let refused = |config: &Config, subscription: &Subscription| names(config, subscription).unwrap_err();
    for topic in ["non-persistent://t/n/a", "a/b", &"x".repeat(256)] {
        let error = refused(&config(), &subscription("c", topic));
        assert!(
            matches!(error, BrokerError::Config(_)) && error.to_string().contains("topic's name"),
            "{error}"
        );
    }
    let long = refused(&config(), &subscription("c", &"x".repeat(255)));
    assert!(long.to_string().contains("dead-letter"), "{long}");
    let longer = refused(&config(), &subscription("c", &"x".repeat(248)));
    assert!(longer.to_string().contains("retry topic"), "{longer}");
    let routed = refused(&config(), &subscription("c", "t").with_binding("exchange", "key"));
    assert!(routed.to_string().contains("no bindings"), "{routed}");
    assert!(names(&config().with_subscription("a/b"), &subscription("c", "t")).is_err());
}

/// The findings for the source of an unordered subscription.
fn source(place: &str, settings: &Settings, config: &Config, prefetch: Option<u16>) -> Vec<Finding> {
    let mut subscription = subscription("c", "t").unordered();
    subscription.prefetch = prefetch;
    findings::source(place, settings, config, &subscription)
}

fn summary(findings: &[Finding]) -> Vec<(Severity, &str)> {
    findings.iter().map(|finding| (finding.severity, finding.what.as_str())).collect()
}

#[test]
fn topic_without_limits_has_no_findings() {
    let week = Some(Duration::from_secs(7 * 24 * 3600));
    let settings = Settings { retention: week, unsettled_per_member: Some(20), ..Settings::default() };
    let settings = Settings { unsettled_of_all: Some(20), ..settings };
    assert_eq!(source("topic t", &settings, &config(), Some(20)), []);
    assert_eq!(dead_letters("topic d", &settings), []);
}

#[test]
fn each_unsafe_source_setting_is_reported() {
    let hour = Some(Duration::from_secs(3600));
    let settings_with = |change: fn(&mut Settings)| {
        let mut settings = Settings::default();
        change(&mut settings);
        settings
    };
    for (settings, severity, what) in [
        (Settings { time_to_live: hour, ..Settings::default() }, Severity::Refuse, "expire after 1 h"),
        (settings_with(|s| s.evicts_unread = true), Severity::Refuse, "consumer_backlog_eviction"),
        (settings_with(|s| s.retention = Some(Duration::MAX)), Severity::Warn, "indefinitely"),
        (settings_with(|s| s.retention = Some(Duration::from_secs(8 * 86_400))), Severity::Warn, "for 8 d"),
        (Settings { subscription_expiry: hour, ..Settings::default() }, Severity::Refuse, "after 1 h"),
        (settings_with(|s| s.deleted_when_read = true), Severity::Refuse, "deleted with its subscriptions"),
        (settings_with(|s| s.unsettled_per_member = Some(19)), Severity::Warn, "a consumer may have 19"),
        (
            settings_with(|s| s.unsettled_of_all = Some(19)),
            Severity::Warn,
            "all consumers together may have 19",
        ),
        (settings_with(|s| s.types = Some(vec!["Failover".into()])), Severity::Refuse, "not enabled"),
        (
            settings_with(|s| s.type_in_use = Some("Failover".into())),
            Severity::Refuse,
            "consumers of the type Failover",
        ),
    ] {
        let findings = source("topic t", &settings, &config(), Some(20));
        let [(found, text)] = summary(&findings)[..] else { panic!("{what}: {findings:?}") };
        assert!(found == severity && text.contains(what), "{what}: {text}");
    }
    let failover = config().with_subscription_type(SubscriptionType::Failover);
    assert_eq!(
        source("topic t", &settings_with(|s| s.type_in_use = Some("Failover".into())), &failover, None),
        []
    );
}

#[test]
fn source_that_drops_unread_messages_is_accepted_by_the_name_of_its_setting() {
    let short = Some(Duration::from_hours(23));
    for (settings, name) in [
        (Settings { time_to_live: short, ..Settings::default() }, "messageTTL"),
        (Settings { applied_expiry: short, ..Settings::default() }, "subscriptionExpirationTime"),
        (Settings { evicts_unread: true, ..Settings::default() }, "backlogQuota"),
        (Settings { deleted_when_read: true, ..Settings::default() }, "inactiveTopicDeleteMode"),
    ] {
        for (allowed, severity) in [("retention", Severity::Refuse), (name, Severity::Warn)] {
            let subscription = subscription("c", "t").allow_unsafe_setting(allowed);
            let found = findings::source("topic t", &settings, &config(), &subscription);
            let [finding] = &found[..] else { panic!("{name}: {found:?}") };
            assert_eq!((finding.severity, finding.setting), (severity, Some(name)), "{finding}");
        }
    }
    let day = Some(Duration::from_hours(24));
    let settings = Settings { time_to_live: day, applied_expiry: day, ..Settings::default() };
    let found = source("topic t", &settings, &config(), None);
    assert_eq!(found.iter().map(|finding| finding.severity).collect::<Vec<_>>(), [Severity::Warn; 2]);
}

#[test]
fn refused_order_names_both_choices() {
    let failover = config().with_subscription_type(SubscriptionType::Failover);
    let in_use = Settings { type_in_use: Some("Shared".into()), ..Settings::default() };
    let disabled = Settings { types: Some(vec!["Shared".into()]), ..Settings::default() };
    let of = |settings| findings::source("topic t", settings, &failover, &subscription("c", "t")).pop();
    for (finding, choice) in [
        (of(&in_use), "stop them first"),
        (of(&disabled), "enable it"),
        (findings::order("topic t", SubscriptionType::Shared), "remove subscription_type"),
        (findings::order("topic t", SubscriptionType::KeyShared), "remove subscription_type"),
    ] {
        let finding = finding.unwrap();
        assert_eq!(finding.severity, Severity::Refuse);
        let choices = [choice, "Subscription::unordered()", "unordered = true"];
        assert!(choices.iter().all(|choice| finding.fix().contains(choice)), "{finding}");
    }
}

#[test]
fn inbox_retention_that_subscription_expiry_would_defeat_is_refused() {
    let day = Some(Duration::from_hours(24));
    let severity = |retention, applied_expiry| {
        let settings = Settings { retention, applied_expiry, ..Settings::default() };
        super::findings::replay("topic t", &settings, Duration::from_hours(1)).map(|finding| finding.severity)
    };
    assert_eq!([severity(None, day), severity(day, day), severity(Some(Duration::MAX), None)], [None; 3]);
    assert_eq!(severity(Some(Duration::MAX), day), Some(Severity::Refuse));
}

#[test]
fn expiring_dead_letter_subscription_is_refused() {
    let expiry = Some(Duration::from_secs(60));
    let findings = dead_letters("topic d", &Settings { subscription_expiry: expiry, ..Settings::default() });
    let [(Severity::Refuse, text)] = summary(&findings)[..] else { panic!("{findings:?}") };
    assert!(text.contains("all dead letters"), "{text}");
}

#[test]
fn default_subscription_expiry_of_the_broker_is_reported() {
    let settings = Settings { applied_expiry: Some(Duration::from_secs(60)), ..Settings::default() };
    let findings = dead_letters("topic d", &settings);
    let [(Severity::Warn, text)] = summary(&findings)[..] else { panic!("{findings:?}") };
    assert!(text.contains("after 1 min") && text.contains("discarded"), "{text}");
    assert_eq!(source("topic t", &settings, &config(), None).len(), 1);
}

#[test]
fn each_unsafe_retry_topic_setting_is_reported() {
    let (minute, hour) = (Duration::from_secs(60), Duration::from_secs(3600));
    let plain = Delays { enabled: true, longest: None };
    let with_ttl = |time| Settings { time_to_live: Some(time), ..Settings::default() };
    let with_type = |kind: &str| Settings { types: Some(vec![kind.to_owned()]), ..Settings::default() };
    let off = Delays { enabled: false, ..plain };
    let short = Delays { longest: Some(minute), ..plain };
    for (settings, delays, severity, what) in [
        (with_ttl(hour), plain, Severity::Refuse, "expire after 1 h (messageTTL), but some wait up to 1 h"),
        (with_ttl(hour * 2), plain, Severity::Warn, "expire after 2 h"),
        (with_type("Failover"), plain, Severity::Refuse, "Shared are not enabled"),
        (Settings { evicts_unread: true, ..Settings::default() }, plain, Severity::Refuse, "eviction"),
        (
            Settings { subscription_expiry: Some(hour), ..Settings::default() },
            plain,
            Severity::Warn,
            "after 1 h",
        ),
        (Settings::default(), off, Severity::Warn, "is disabled"),
        (Settings::default(), short, Severity::Refuse, "longer than 1 min"),
    ] {
        let findings = findings::retry("topic t", &settings, delays, Some(hour));
        let [(found, text)] = summary(&findings)[..] else { panic!("{what}: {findings:?}") };
        assert!(found == severity && text.contains(what), "{what}: {text}");
    }
    for (delays, longest) in [(plain, Some(hour)), (short, Some(minute)), (short, None), (off, None)] {
        assert_eq!(findings::retry("topic t", &with_type("Shared"), delays, longest), []);
    }
    let read = |policy| Delays::read(&policy);
    assert_eq!(read(json!({"tickTime": 1000, "active": true, "maxDeliveryDelayInMillis": 0})), plain);
    assert_eq!(read(json!({"tickTime": 1000, "active": true, "maxDeliveryDelayInMillis": 60_000})), short);
    assert_eq!(read(json!({"tickTime": 1000, "active": false})), off);
}

#[test]
fn read_position_is_found_for_any_subscription_name() {
    let stats = json!({"cursors": {
        "billing": {"readPosition": "12:30"},
        "a+b.%C3%A9*%7E": {"readPosition": "7:-1"},
        "odd": {"readPosition": "there"},
    }});
    let read = |name| read_position(&stats, name);
    assert_eq!(read("billing"), Some(EntryId { ledger: 12, entry: 30 }));
    assert_eq!(read("a b.é*~"), Some(EntryId { ledger: 7, entry: 0 }));
    assert_eq!((read("odd"), read("missing")), (None, None));
}

#[test]
fn policies_are_parsed_from_the_broker_format() {
    let quota = |policy: &str, limit: i64| {
        json!({"destination_storage": {"limit": -1, "limitSize": limit, "limitTime": -1, "policy": policy},
               "message_age": {"limit": -1, "limitSize": -1, "limitTime": -1, "policy": "producer_request_hold"}})
    };
    assert!(evicts(&quota("consumer_backlog_eviction", 1000)));
    assert!(
        !evicts(&quota("consumer_backlog_eviction", -1)) && !evicts(&quota("producer_request_hold", 1000))
    );
    let retention = |time, size| kept(&json!({"retentionTimeInMinutes": time, "retentionSizeInMB": size}));
    assert_eq!((retention(0, 0), retention(5, 0), retention(0, -1)), (None, None, None));
    assert_eq!(retention(5, -1), Some(Duration::from_secs(300)));
    assert_eq!(retention(-1, 10), Some(Duration::MAX));
    let inactive = |mode: &str, on: bool| {
        deletes(
            &json!({"inactiveTopicDeleteMode": mode, "maxInactiveDurationSeconds": 60, "deleteWhileInactive": on}),
        )
    };
    assert!(inactive("delete_when_subscriptions_caught_up", true));
    assert!(!inactive("delete_when_subscriptions_caught_up", false));
    assert!(!inactive("delete_when_no_subscriptions", true));
    assert_eq!(in_use(&json!({"type": "Failover", "consumers": [{}]})).as_deref(), Some("Failover"));
    assert_eq!(in_use(&json!({"type": "Failover", "consumers": []})), None);
    // Of all partitions together, while one of them has no member yet.
    assert_eq!(in_use(&json!({"type": "None", "consumers": [{}]})), None);
    assert_eq!(in_use(&json!(null)), None);
}

proptest! {
    #[test]
    fn short_and_full_names_parse_to_the_same_topic(name in "[^/\\x00-\\x1f\\x7f-\\u{9f}]{1,20}") {
        prop_assume!(!matches!(&*name, "." | ".."));
        let short = Topic::parse(&name, &config()).unwrap();
        let full = Topic::parse(&short.to_string(), &config()).unwrap();
        prop_assert_eq!(short, full);
    }

    #[test]
    fn topic_name_parsing_never_panics(name in "((non-)?persistent://)?.{0,40}") {
        let _ = Topic::parse(&name, &config());
    }
}

#[test]
fn lossy_source_is_refused_unless_the_loss_is_accepted() {
    let accepting = config().with_accept_message_loss(true);
    let lossy = subscription("c", "non-persistent://t/n/a");
    assert!(names(&config(), &lossy).unwrap_err().to_string().contains("accept_message_loss"));
    let found = names(&accepting, &lossy).unwrap();
    assert_eq!(found.source.topic.to_string(), "non-persistent://t/n/a");
    assert_eq!(found.dead.topic.to_string(), "persistent://t/n/a.c.dead");
    let settings = Settings { evicts_unread: true, deleted_when_read: true, ..Settings::default() };
    for (config, severity) in [(config(), Severity::Refuse), (accepting, Severity::Warn)] {
        let found: Vec<_> =
            source("a", &settings, &config, None).iter().map(|found| found.severity).collect();
        assert_eq!(found, [severity; 2]);
    }
}

#[tokio::test]
async fn ca_file_without_certificates_is_refused() {
    let file = tempfile::NamedTempFile::new().unwrap();
    let config = Config::new("pulsar+ssl://localhost").unwrap().with_authority(file.path());
    let error = admin::with_api(&config, |_| Ok(())).await.unwrap_err();
    assert!(matches!(error, BrokerError::Config(_)) && error.to_string().contains("cacertfile"), "{error}");
}
