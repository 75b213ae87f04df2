use std::time::Duration;

use aftercommit_core::{Finding, Severity};
use proptest::prelude::*;

use super::findings::{dead_letters, drops, offsets, source};
use super::settings::Settings;
use super::*;

const WEEK: Duration = Duration::from_secs(7 * 24 * 3600);

fn subscription(consumer: &str, topic: &str) -> Subscription {
    Subscription::new(consumer, topic).unwrap().failures_at_broker()
}

#[test]
fn topic_and_group_names_include_the_escaped_consumer_name() {
    let config = Config::new("kafka://h").unwrap();
    let billing = subscription("billing", "orders.events");
    assert_eq!(group(&config, &billing), "orders.events.billing");
    assert_eq!(dead_letter_topic(&billing), "orders.events.billing.dead");
    assert_eq!(dead_letter(&billing), Destination::new("orders.events.billing.dead"));
    assert_eq!(group(&config.with_group("g"), &billing), "g");
    for (consumer, written) in [
        ("a b", "a_20b"),
        ("a_20b", "a_5f20b"),
        ("a_b", "a_b"),
        ("é", "_c3_a9"),
        ("a_", "a_"),
        ("a__", "a__"),
    ] {
        assert_eq!(dead_letter_topic(&subscription(consumer, "t")), format!("t.{written}.dead"));
    }
}

#[test]
fn retry_and_dead_letter_topics_are_recognised_by_name() {
    let billing = subscription("billing", "orders");
    let topics = retries::retries(&billing).into_iter().map(|retry| retry.topic);
    for topic in topics.chain([dead_letter_topic(&billing)]) {
        assert!(is_retry_or_dead_letter(&topic), "{topic}");
    }
    for topic in ["orders", "orders.dead", "orders.retry", "orders.retry.5min", "a.b.5min", "a.b.retry.x"] {
        assert!(!is_retry_or_dead_letter(topic), "{topic}");
    }
}

#[test]
fn size_limit_finding_includes_the_command_that_raises_it() {
    let findings = dead_letters("topic d", 1, &settings_with(&[("retention.ms", "-1")]), Some(8_000_000));
    let [finding] = &findings[..] else { panic!("{findings:?}") };
    assert!(finding.fix().contains("--entity-name d --add-config max.message.bytes=8016384"), "{finding}");
}

#[test]
fn invalid_names_and_bindings_are_refused_locally() {
    assert!(check_names(&subscription("billing", "orders")).is_ok());
    for topic in ["or ders", "orders/1", ".", "..", "ö", &"x".repeat(250)] {
        assert!(matches!(check_names(&subscription("c", topic)), Err(BrokerError::Config(_))), "{topic}");
    }
    let long = check_names(&subscription("consumer", &"x".repeat(249))).unwrap_err();
    assert!(long.to_string().contains("dead-letter"), "{long}");
    let routed = subscription("c", "t").with_binding("exchange", "key");
    assert!(check_names(&routed).unwrap_err().to_string().contains("no routes"));
}

#[test]
fn retention_must_outlast_the_delay_and_a_restart() {
    let is_refused = |policy, millis, delay| {
        let settings = settings_with(&[("cleanup.policy", policy), ("retention.ms", millis)]);
        findings::short_retention("topic t", &settings, Duration::from_secs(delay)).is_some()
    };
    assert!(
        is_refused("delete", "0", 0)
            && is_refused("delete", "59999", 0)
            && is_refused("delete", "300000", 300)
    );
    assert!(
        !is_refused("delete", "60000", 0)
            && !is_refused("delete", "-1", 300)
            && !is_refused("compact", "1", 0)
    );
}

/// A topic with Kafka's default settings, except for `changed`.
fn settings_with(changed: &[(&str, &str)]) -> Settings {
    let mut all = vec![
        ("cleanup.policy", "delete"),
        ("retention.ms", "604800000"),
        ("retention.bytes", "-1"),
        ("max.message.bytes", "1048588"),
        ("min.insync.replicas", "1"),
        ("unclean.leader.election.enable", "false"),
    ];
    all.retain(|(name, _)| !changed.iter().any(|(changed, _)| changed == name));
    all.extend_from_slice(changed);
    Settings::of(&all)
}

fn summary(findings: &[Finding]) -> Vec<(Severity, &str)> {
    findings.iter().map(|finding| (finding.severity, finding.what.as_str())).collect()
}

#[test]
fn default_topic_settings_have_no_findings() {
    assert_eq!(source("topic t", 1, &settings_with(&[]), WEEK), []);
    assert_eq!(drops(&subscription("c", "t"), "topic t", &settings_with(&[])), []);
    let broker = Settings::of(&[("offsets.retention.minutes", "10080")]);
    assert_eq!(offsets("topic t", &settings_with(&[]), &broker), None);
    let unlimited = settings_with(&[("retention.ms", "-1"), ("max.message.bytes", "1064972")]);
    assert_eq!(dead_letters("topic d", 1, &unlimited, Some(1_048_588)), []);
    assert_eq!(source("topic t", 3, &settings_with(&[("min.insync.replicas", "2")]), WEEK), []);
}

#[test]
fn source_that_drops_unread_messages_is_refused_unless_its_setting_is_accepted() {
    for (changed, name, what) in [
        (("cleanup.policy", "compact"), "compaction", "compacted"),
        (("cleanup.policy", "compact,delete"), "compaction", "compacted"),
        (("retention.bytes", "1000"), "retention.bytes", "retention.bytes is 1000"),
        (("retention.ms", "82800000"), "retention.ms", "kept for 23 h only"),
    ] {
        for (allowed, severity) in [("segment.ms", Severity::Refuse), (name, Severity::Warn)] {
            let subscription = subscription("c", "t").allow_unsafe_setting(allowed);
            let findings = drops(&subscription, "topic t", &settings_with(&[changed]));
            let [finding] = &findings[..] else { panic!("{changed:?}: {findings:?}") };
            assert_eq!((finding.severity, finding.setting), (severity, Some(name)), "{finding}");
            assert!(finding.what.contains(what), "{finding}");
        }
    }
    let one_day = settings_with(&[("retention.ms", "86400000")]);
    assert_eq!(drops(&subscription("c", "t"), "topic t", &one_day), []);
}

#[test]
fn each_unsafe_source_setting_is_reported() {
    for (changed, what) in [
        (&[("retention.ms", "-1")], "indefinitely"),
        (&[("retention.ms", "604800001")], "records are pruned after 7 d"),
    ] {
        let findings = source("topic t", 1, &settings_with(changed), WEEK);
        let [(Severity::Warn, text)] = summary(&findings)[..] else { panic!("{changed:?}: {findings:?}") };
        assert!(text.contains(what), "{changed:?}: {text}");
    }
    let replicated = settings_with(&[("unclean.leader.election.enable", "true")]);
    assert_eq!(
        source("topic t", 3, &replicated, WEEK).len(),
        2,
        "min.insync.replicas is 1, and unclean election is enabled"
    );
    assert_eq!(source("topic t", 1, &replicated, WEEK), [], "there is no other replica to elect");
}

#[test]
fn offsets_that_expire_before_the_messages_are_reported() {
    let broker = Settings::of(&[("offsets.retention.minutes", "60")]);
    let finding = offsets("topic t", &settings_with(&[]), &broker).unwrap();
    assert!(finding.what.contains("inactive for 1 h"), "{finding}");
    let endless = settings_with(&[("retention.ms", "-1")]);
    assert!(offsets("topic t", &endless, &Settings::of(&[("offsets.retention.minutes", "10080")])).is_some());
    assert_eq!(
        offsets("topic t", &endless, &Settings::default()),
        None,
        "an unreadable setting is not reported"
    );
}

#[test]
fn inbox_retention_that_expired_offsets_would_defeat_is_refused() {
    let broker = Settings::of(&[("offsets.retention.minutes", "10080")]);
    let severity = |changed| {
        super::findings::replay("topic t", &settings_with(changed), &broker, WEEK)
            .map(|finding| finding.severity)
    };
    assert_eq!([severity(&[]), severity(&[("retention.ms", "1209600000")])], [None, None]);
    for changed in
        [&[("retention.ms", "1209600001")], &[("retention.ms", "-1")], &[("cleanup.policy", "compact")]]
    {
        assert_eq!(severity(changed), Some(Severity::Refuse), "{changed:?}");
    }
}

#[test]
fn each_unsafe_dead_letter_setting_is_reported() {
    let kept = |changed: (&'static str, &'static str)| settings_with(&[("retention.ms", "-1"), changed]);
    let compacted = dead_letters("topic d", 1, &kept(("cleanup.policy", "compact")), None);
    assert_eq!(summary(&compacted)[0].0, Severity::Refuse);
    for (settings, what) in [
        (settings_with(&[]), "deleted after 7 d"),
        (kept(("retention.bytes", "5")), "retention.bytes is 5"),
        (kept(("max.message.bytes", "1000")), "up to 1000 bytes"),
    ] {
        let findings = dead_letters("topic d", 1, &settings, Some(1_048_588));
        let [(Severity::Warn, text)] = summary(&findings)[..] else { panic!("{what}: {findings:?}") };
        assert!(text.contains(what), "{text}");
    }
}

proptest! {
    #[test]
    fn two_consumers_never_share_a_name(one in "[a-c0-2_ é.-]{1,6}", other in "[a-c0-2_ é.-]{1,6}") {
        prop_assume!(one != other && !one.trim().is_empty() && !other.trim().is_empty());
        let (one, other) = (dead_letter_topic(&subscription(&one, "t")), dead_letter_topic(&subscription(&other, "t")));
        prop_assert!(is_topic(&one), "{}", one);
        prop_assert_ne!(one, other);
    }
}
