use std::time::Duration;

use aftercommit_core::{Finding, Severity};
use proptest::prelude::*;

use super::findings::{dead_letters, offsets, source};
use super::settings::Settings;
use super::*;

const WEEK: Duration = Duration::from_secs(7 * 24 * 3600);

fn subscription(consumer: &str, topic: &str) -> Subscription {
    Subscription::new(consumer, topic).unwrap()
}

#[test]
fn names_are_readable_and_never_shared() {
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
fn a_size_limit_below_the_sources_comes_with_the_command_that_raises_it() {
    let findings = dead_letters("topic d", 1, &by_default(&[("retention.ms", "-1")]), Some(8_000_000));
    let [finding] = &findings[..] else { panic!("{findings:?}") };
    assert!(finding.mend.contains("--entity-name d --add-config max.message.bytes=8016384"), "{finding}");
}

#[test]
fn what_cannot_be_is_found_before_anything_is_asked() {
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
        let settings = by_default(&[("cleanup.policy", policy), ("retention.ms", millis)]);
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
fn by_default(changed: &[(&str, &str)]) -> Settings {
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

fn found(findings: &[Finding]) -> Vec<(Severity, &str)> {
    findings.iter().map(|finding| (finding.severity, finding.what.as_str())).collect()
}

#[test]
fn a_topic_by_default_has_nothing_to_find() {
    assert_eq!(source("topic t", 1, &by_default(&[]), WEEK), []);
    let broker = Settings::of(&[("offsets.retention.minutes", "10080")]);
    assert_eq!(offsets("topic t", &by_default(&[]), &broker), None);
    let letters = by_default(&[("retention.ms", "-1"), ("max.message.bytes", "1064972")]);
    assert_eq!(dead_letters("topic d", 1, &letters, Some(1_048_588)), []);
    assert_eq!(source("topic t", 3, &by_default(&[("min.insync.replicas", "2")]), WEEK), []);
}

#[test]
fn each_threat_to_a_source_is_found() {
    for (changed, what) in [
        (&[("cleanup.policy", "compact")][..], "compacted"),
        (&[("cleanup.policy", "compact,delete")], "compacted"),
        (&[("retention.bytes", "1000")], "retention.bytes is 1000"),
        (&[("retention.ms", "3600000")], "kept for 1 h only"),
        (&[("retention.ms", "-1")], "indefinitely"),
        (&[("retention.ms", "604800001")], "inbox deduplicates them for 7 d"),
    ] {
        let findings = source("topic t", 1, &by_default(changed), WEEK);
        let [(Severity::Warn, text)] = found(&findings)[..] else { panic!("{changed:?}: {findings:?}") };
        assert!(text.contains(what), "{changed:?}: {text}");
    }
    let replicated = by_default(&[("unclean.leader.election.enable", "true")]);
    assert_eq!(
        source("topic t", 3, &replicated, WEEK).len(),
        2,
        "one in sync is enough, and who lacks them may lead"
    );
    assert_eq!(source("topic t", 1, &replicated, WEEK), [], "there is no other copy to lead");
}

#[test]
fn offsets_that_are_forgotten_before_the_messages_are_found() {
    let broker = Settings::of(&[("offsets.retention.minutes", "60")]);
    let finding = offsets("topic t", &by_default(&[]), &broker).unwrap();
    assert!(finding.what.contains("inactive for 1 h"), "{finding}");
    let endless = by_default(&[("retention.ms", "-1")]);
    assert!(offsets("topic t", &endless, &Settings::of(&[("offsets.retention.minutes", "10080")])).is_some());
    assert_eq!(offsets("topic t", &endless, &Settings::default()), None, "unseen is not found");
}

#[test]
fn an_inbox_retention_that_expired_offsets_would_defeat_is_refused() {
    let broker = Settings::of(&[("offsets.retention.minutes", "10080")]);
    let severity = |changed| {
        super::findings::replay("topic t", &by_default(changed), &broker, WEEK)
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
fn each_threat_to_dead_letters_is_found() {
    let kept = |changed: (&'static str, &'static str)| by_default(&[("retention.ms", "-1"), changed]);
    let compacted = dead_letters("topic d", 1, &kept(("cleanup.policy", "compact")), None);
    assert_eq!(found(&compacted)[0].0, Severity::Refuse);
    for (settings, what) in [
        (by_default(&[]), "deleted after 7 d"),
        (kept(("retention.bytes", "5")), "retention.bytes is 5"),
        (kept(("max.message.bytes", "1000")), "up to 1000 bytes"),
    ] {
        let findings = dead_letters("topic d", 1, &settings, Some(1_048_588));
        let [(Severity::Warn, text)] = found(&findings)[..] else { panic!("{what}: {findings:?}") };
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
