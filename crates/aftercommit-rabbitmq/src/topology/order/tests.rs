use aftercommit_core::Severity;
use serde_json::json;

use super::*;

fn check(subscription: &Subscription, json: &Value, query: &str) -> Vec<Finding> {
    findings(subscription, json, &Config::new(&format!("amqp://host?{query}")).unwrap(), false)
}

fn ordered() -> Subscription {
    Subscription::new("billing", "orders").unwrap()
}

fn single_active() -> Value {
    json!({ "type": "quorum", "arguments": { SINGLE_ACTIVE: true } })
}

#[test]
fn queue_that_cannot_keep_one_reader_active_is_refused_with_both_choices() {
    for (json, query, choice) in [
        (single_active(), "", None),
        (json!({ "type": "classic" }), "", None),
        (Value::Null, "single_active_consumer=true", None),
        (json!({ "type": "quorum" }), "", Some(RECREATE)),
        (json!({ "type": "quorum" }), "single_active_consumer=true", Some(RECREATE)),
        (json!({ "type": "stream" }), "", Some(RECREATE)),
        (Value::Null, "", Some(SHOW_ARGUMENTS)),
        (json!({ "type": "classic", "partial": true }), "", Some(SHOW_ARGUMENTS)),
        (single_active(), "single_active_consumer=false", Some("remove that key")),
    ] {
        let found = check(&ordered(), &json, query);
        let found: Vec<_> = found.iter().map(|it| (it.severity, it.fix().to_owned())).collect();
        let expected = choice.map(|choice| (Severity::Refuse, format!("{choice}, or {OPT_OUT}")));
        assert_eq!(found, expected.as_slice(), "{json} {query}");
    }
}

#[test]
fn arguments_that_an_outage_hides_are_not_refused() {
    let found = findings(&ordered(), &Value::Null, &Config::new("amqp://host").unwrap(), true);
    assert!(matches!(&found[..], [only] if only.severity == Severity::Warn), "{found:?}");
    assert!(OrderMode::Unknown.error("orders").unwrap().is_retryable());
    assert!(!OrderMode::Unsupported.error("orders").unwrap().is_retryable());
}

#[test]
fn unordered_subscription_is_told_that_its_instances_cannot_compete() {
    let unordered = ordered().unordered();
    let found = check(&unordered, &single_active(), "");
    assert!(matches!(&found[..], [only] if only.severity == Severity::Warn), "{found:?}");
    assert_eq!(check(&unordered, &single_active(), "single_active_consumer=true"), []);
    assert_eq!(check(&unordered, &json!({ "type": "quorum" }), ""), []);
    assert_eq!(check(&unordered, &Value::Null, ""), []);
}

#[test]
fn delayed_retry_is_refused_for_an_ordered_subscription() {
    for (argument, policy, fix) in [
        (Some("all"), None, Some("without x-delayed-retry-type")),
        (None, Some("returned"), Some("remove delayed-retry-type from the policy")),
        (Some("disabled"), Some("failed"), Some("remove delayed-retry-type from the policy")),
        (Some("all"), Some("disabled"), None),
        (None, None, None),
    ] {
        let mut json = single_active();
        json["arguments"]["x-delayed-retry-type"] = json!(argument);
        json["effective_policy_definition"] = json!({ "delayed-retry-type": policy });
        let found = check(&ordered(), &json, "");
        assert_eq!(found.len(), usize::from(fix.is_some()), "{json}");
        for (finding, fix) in found.iter().zip(fix) {
            assert!(finding.severity == Severity::Refuse && finding.fix().contains(fix), "{finding}");
        }
        assert_eq!(check(&ordered().unordered(), &json, "single_active_consumer=true"), []);
    }
}
