use std::sync::LazyLock;

use aftercommit_core::{Concern, Severity};
use serde_json::json;

use super::*;

/// It allows three starts, and holds one message at a time.
fn source() -> Role<'static> {
    static ORDERS: LazyLock<Subscription> = LazyLock::new(|| orders(1));
    Role::Source(&ORDERS)
}

fn orders(prefetch: u16) -> Subscription {
    Subscription::new("billing", "orders").unwrap().with_prefetch(prefetch).unwrap()
}

fn queue(arguments: &Value, policy: &Value) -> Value {
    json!({
        "type": "quorum", "durable": true, "auto_delete": false, "exclusive": false,
        "arguments": arguments, "policy": "p", "operator_policy": null, "effective_policy_definition": policy,
    })
}

fn max_severity(json: &Value, role: Role<'_>, target: Target, major: u32) -> Option<Severity> {
    let found = findings(&Queue::new("orders", json), role, target, Some(major));
    found.iter().map(|finding| finding.severity).max()
}

#[test]
fn default_quorum_queue_has_no_findings_on_version_3() {
    assert_eq!(max_severity(&queue(&json!({}), &json!({})), source(), Target::None, 3), None);
}

#[test]
fn settings_that_drop_messages_are_refused_without_a_dead_letter_route() {
    for setting in ["message-ttl", "max-length", "max-length-bytes"] {
        for json in [
            queue(&json!({ format!("x-{setting}"): 5 }), &json!({})),
            queue(&json!({}), &json!({ setting: 5 })),
        ] {
            assert_eq!(max_severity(&json, source(), Target::None, 3), Some(Severity::Refuse), "{setting}");
            assert_eq!(
                max_severity(&json, source(), Target::Unroutable, 3),
                Some(Severity::Refuse),
                "{setting}"
            );
            assert_eq!(max_severity(&json, source(), Target::Routed, 3), Some(Severity::Warn), "{setting}");
            assert_eq!(
                max_severity(&json, Role::DeadLetters, Target::None, 3),
                Some(Severity::Refuse),
                "{setting}"
            );
        }
    }
}

#[test]
fn source_limit_is_accepted_only_by_its_own_name() {
    const SETTINGS: [&str; 4] = ["expires", "message-ttl", "max-length", "max-length-bytes"];
    let json = queue(
        &json!({ "x-expires": 5, "x-message-ttl": 5, "x-max-length": 5, "x-max-length-bytes": 5 }),
        &json!({}),
    );
    let queue = Queue::new("orders", &json);
    for accepted in SETTINGS {
        let subscription = orders(1).allow_unsafe_setting(accepted);
        let expected =
            SETTINGS.map(|it| (Some(it), if it == accepted { Severity::Warn } else { Severity::Refuse }));
        for found in [
            findings(&queue, Role::Source(&subscription), Target::None, Some(3)),
            without_policies(&queue, &subscription, DeliveryLimit::NONE),
        ] {
            let found: Vec<_> = found.iter().map(|it| (it.setting, it.severity)).collect();
            assert_eq!(found, expected);
        }
    }
}

#[test]
fn expiry_of_a_day_is_a_risk_for_a_source_and_refused_for_dead_letters() {
    const DAY: i64 = 86_400_000;
    for setting in ["message-ttl", "expires"] {
        let after = |millis: i64| queue(&json!({}), &json!({ setting: millis }));
        assert_eq!(max_severity(&after(DAY - 1), source(), Target::None, 3), Some(Severity::Refuse));
        let found = findings(&Queue::new("orders", &after(DAY)), source(), Target::None, Some(3));
        let [finding] = &found[..] else { panic!("{found:?}") };
        assert_eq!((finding.severity, finding.concern), (Severity::Warn, Concern::Loss));
        assert_eq!(max_severity(&after(DAY), Role::DeadLetters, Target::None, 3), Some(Severity::Refuse));
    }
}

#[test]
fn length_limit_is_accepted_only_if_it_rejects_publishes() {
    for (kind, overflow) in
        [("quorum", "reject-publish"), ("classic", "reject-publish"), ("classic", "reject-publish-dlx")]
    {
        let mut json = queue(&json!({ "x-max-length": 5 }), &json!({ "overflow": overflow }));
        json["type"] = kind.into();
        assert_eq!(max_severity(&json, source(), Target::None, 3), None);
    }
    // The policy wins on a quorum queue, and the argument on a classic queue.
    for (argument, policy, drops) in
        [("reject-publish", "drop-head", "quorum"), ("drop-head", "reject-publish", "classic")]
    {
        let arguments = json!({ "x-max-length": 5, "x-overflow": argument });
        let mut json = queue(&arguments, &json!({ "overflow": policy }));
        for kind in ["quorum", "classic"] {
            json["type"] = kind.into();
            let expected = (kind == drops).then_some(Severity::Refuse);
            assert_eq!(
                max_severity(&json, source(), Target::None, 3),
                expected,
                "{kind}, {argument}, {policy}"
            );
        }
    }
}

#[test]
fn reject_publish_dlx_on_a_quorum_queue_is_refused_by_name() {
    let json = queue(&json!({}), &json!({ "max-length": 5, "overflow": "reject-publish-dlx" }));
    let found = findings(&Queue::new("orders", &json), source(), Target::None, Some(3));
    let [finding] = &found[..] else { panic!("{found:?}") };
    assert_eq!(finding.severity, Severity::Refuse);
    assert!(finding.what.contains("overflow = reject-publish-dlx"), "{finding}");
}

#[test]
fn queue_with_fewer_replicas_than_its_source_is_reported() {
    let with = |members: &[&str]| json!({ "vhost": "shop", "members": members });
    let (one, three) = (with(&["a"]), with(&["a", "b", "c"]));
    let source = Queue::new("orders", &three);
    let finding = fewer_replicas(&Queue::new("dead", &one), &source).unwrap();
    assert!(finding.fix().contains("add_member --vhost 'shop' 'dead'"), "{finding}");
    assert_eq!(fewer_replicas(&Queue::new("dead", &three), &source), None);
}

#[test]
fn no_delivery_limit_is_assumed_only_on_evidence() {
    let unlimited = |json: &Value, major| {
        Queue::new("orders", json).effective_delivery_limit(Some(major), None) == DeliveryLimit::NONE
    };
    let plain = queue(&json!({}), &json!({}));
    assert_eq!((unlimited(&plain, 3), unlimited(&plain, 4)), (true, false));
    let minus_one = json!({ "x-delivery-limit": -1 });
    assert!(unlimited(&queue(&minus_one, &json!({})), 4));
    assert!(!unlimited(&queue(&minus_one, &json!({})), 3));
    assert!(!unlimited(&queue(&minus_one, &json!({ "delivery-limit": 5 })), 4));
    assert!(!unlimited(&queue(&minus_one, &Value::Null), 4), "policies are not visible yet");
}

#[test]
fn temporary_queues_and_streams_are_refused() {
    for (field, value) in [("durable", false), ("auto_delete", true), ("exclusive", true)] {
        let mut json = queue(&json!({}), &json!({}));
        json[field] = value.into();
        assert_eq!(max_severity(&json, source(), Target::None, 3), Some(Severity::Refuse), "{field}");
    }
    let json = queue(&json!({}), &json!({ "expires": 60_000 }));
    assert_eq!(max_severity(&json, source(), Target::Routed, 3), Some(Severity::Refuse));
    let mut stream = queue(&json!({}), &json!({}));
    stream["type"] = "stream".into();
    assert_eq!(max_severity(&stream, source(), Target::None, 3), Some(Severity::Refuse));
}

/// A crash counts against the limit of every prefetched message.
#[test]
fn delivery_limit_needs_headroom_and_a_dead_letter_target() {
    let limit = |n: i64| queue(&json!({ "x-delivery-limit": n }), &json!({}));
    assert_eq!(
        max_severity(&limit(4), source(), Target::Routed, 3),
        Some(Severity::Refuse),
        "three starts need a limit above 4"
    );
    assert_eq!(max_severity(&limit(5), source(), Target::Routed, 3), None);
    assert_eq!(max_severity(&limit(50), source(), Target::None, 3), Some(Severity::Refuse));
    assert_eq!(max_severity(&limit(50), source(), Target::Unroutable, 3), Some(Severity::Refuse));
    assert_eq!(max_severity(&limit(50), Role::DeadLetters, Target::Routed, 3), Some(Severity::Warn));
    // The lower of argument and policy applies.
    let json = queue(&json!({ "x-delivery-limit": 50 }), &json!({ "delivery-limit": 2 }));
    assert_eq!(max_severity(&json, source(), Target::Routed, 3), Some(Severity::Refuse));
    // Each of the ten prefetched messages may crash the process four times.
    let subscription = orders(10);
    let many = Role::Source(&subscription);
    assert_eq!(max_severity(&limit(4), many, Target::Routed, 3), Some(Severity::Refuse));
    assert_eq!(max_severity(&limit(39), many, Target::Routed, 3), Some(Severity::Warn));
    assert_eq!(max_severity(&limit(40), many, Target::Routed, 3), None);
    let mut classic = limit(1);
    classic["type"] = "classic".into();
    assert_eq!(max_severity(&classic, source(), Target::None, 3), None, "classic queues do not count");
}

#[test]
fn delivery_limit_of_minus_one_is_unlimited_only_since_version_4() {
    let json = queue(&json!({ "x-delivery-limit": -1 }), &json!({}));
    assert_eq!(max_severity(&json, source(), Target::None, 4), None);
    assert_eq!(max_severity(&json, source(), Target::None, 3), Some(Severity::Refuse));
    for (argument, policy) in [(-1, 2), (2, -1)] {
        let json = queue(&json!({ "x-delivery-limit": argument }), &json!({ "delivery-limit": policy }));
        assert_eq!(
            max_severity(&json, source(), Target::Routed, 4),
            Some(Severity::Refuse),
            "a limit takes precedence over none"
        );
    }
    let plain = queue(&json!({}), &json!({}));
    assert_eq!(max_severity(&plain, source(), Target::None, 4), Some(Severity::Refuse), "20 by default");
    assert_eq!(max_severity(&plain, source(), Target::Routed, 4), None, "20 leaves enough headroom");
}

#[test]
fn invisible_policies_are_a_warning() {
    let mut json = queue(&json!({}), &json!({}));
    json.as_object_mut().unwrap().remove("effective_policy_definition");
    assert_eq!(max_severity(&json, source(), Target::None, 3), Some(Severity::Warn));
}

#[test]
fn finding_names_the_policy_to_change() {
    let json = queue(&json!({}), &json!({ "message-ttl": 5 }));
    let found = findings(&Queue::new("orders", &json), source(), Target::None, Some(3));
    assert!(found[0].fix().contains("policy p") && found[0].fix().contains("message-ttl"), "{}", found[0]);
}

fn tier_findings_of(arguments: &Value, policy: &Value) -> Vec<Finding> {
    let retry = aftercommit_core::RetryPolicy::new([std::time::Duration::from_secs(30)]).unwrap();
    let subscription = aftercommit_core::Subscription::new("billing", "orders")
        .unwrap()
        .failures_at_broker()
        .with_retry(retry);
    let tier = &crate::topology::tier::tiers(&subscription).unwrap()[0];
    tier_findings(&Queue::new(&tier.queue, &queue(arguments, policy)), tier, "orders")
}

#[test]
fn tier_settings_must_return_messages_to_the_source() {
    let expected = json!({
        "x-message-ttl": 30_000, "x-dead-letter-exchange": "", "x-dead-letter-routing-key": "orders",
        "x-dead-letter-strategy": "at-least-once", "x-overflow": "reject-publish",
    });
    assert_eq!(tier_findings_of(&expected, &json!({})), []);
    assert_eq!(tier_findings_of(&expected, &json!({ "max-length": 9, "message-ttl": 60_000 })), []);
    for key in expected.as_object().unwrap().keys() {
        for wrong in [json!(null), json!(29_999), json!("else")] {
            let mut arguments = expected.clone();
            arguments[key] = wrong;
            let found = tier_findings_of(&arguments, &json!({}));
            let [finding] = &found[..] else { panic!("{key}: {found:?}") };
            assert_eq!(finding.severity, Severity::Refuse);
            assert!(finding.what.contains(&key[2..]) && finding.fix().contains("declare"), "{finding}");
        }
    }
    for policy in [json!({ "message-ttl": 5 }), json!({ "overflow": "drop-head" })] {
        let found = tier_findings_of(&expected, &policy);
        let [finding] = &found[..] else { panic!("{found:?}") };
        assert!(finding.severity == Severity::Refuse && finding.fix().contains("policy p"), "{finding}");
    }
    let expires = tier_findings_of(&expected, &json!({ "expires": 60_000 }));
    assert_eq!(expires.len(), 1, "{expires:?}");
}

#[test]
fn message_is_copied_only_near_the_lowest_known_limit() {
    for (major, argument, stated, copied_at) in [
        (4, None, None, Some(19)),
        (3, None, None, None),
        (4, Some(-1), None, None),
        (4, Some(-1), Some(5), Some(4)),
        (4, None, Some(50), Some(49)),
        (3, Some(2), Some(50), Some(2)),
        (4, Some(1), None, Some(1)),
    ] {
        let json = queue(&json!({ "x-delivery-limit": argument }), &Value::Null);
        let limit = Queue::new("orders", &json).effective_delivery_limit(Some(major), stated);
        assert_eq!((0..100).find(|count| limit.is_near(*count)), copied_at, "{json} {stated:?}");
        assert_eq!(limit.is_certain, stated.is_some());
    }
}
