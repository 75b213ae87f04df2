//! What is known about a queue without the management API.

use aftercommit_core::{Finding, Severity, Subscription};
use aftercommit_rabbitmq::Config;
use serde_json::json;

use crate::management;
use crate::support::{Queue, broker, plain_config, subscription};

/// The findings for the source queue itself.
async fn check(config: Config, subscription: &Subscription) -> Vec<Finding> {
    let mut findings = broker(config).await.check(subscription).await.unwrap();
    findings.retain(|finding| finding.place == format!("queue {}", subscription.source));
    findings
}

#[tokio::test]
async fn lossy_source_queue_is_refused_unless_accepted() {
    // The broker cuts off its replies after this name.
    let long = "q".repeat(170);
    for (name, auto_delete, arguments, what) in [
        (
            "lossy",
            false,
            json!({ "x-queue-type": "stream", "x-max-length-bytes": 5_000_000_000_u64 }),
            "stream",
        ),
        (&long, false, json!({ "x-queue-type": "stream" }), "stream"),
        ("lossy", true, json!({ "x-max-priority": 5 }), "auto-delete"),
        (&long, true, json!({}), "auto-delete"),
        ("lossy", false, json!({ "x-queue-type": "quorum", "x-delivery-limit": 0 }), "delivery limit"),
    ] {
        let subscription = subscription(name);
        let _queue = Queue::of(broker(plain_config()).await, subscription.clone());
        let body = json!({ "durable": true, "auto_delete": auto_delete, "arguments": arguments });
        management::put(&format!("queues/%2f/{}", subscription.source), &body);
        for (config, severity) in
            [(plain_config(), Severity::Refuse), (plain_config().accept_lossy_queue(), Severity::Warn)]
        {
            let findings = check(config, &subscription).await;
            let [found, _policies] = &findings[..] else { panic!("{body}: {findings:?}") };
            assert!(found.severity == severity && found.what.contains(what), "{found:?}");
            assert_eq!(found.fix().contains("accept_lossy_queue=true"), severity == Severity::Refuse);
        }
    }
}

#[tokio::test]
async fn assumed_delivery_limit_is_reported_unless_configured() {
    let default =
        if management::major_version() >= 4 { "a delivery limit of 20" } else { "no delivery limit" };
    let many = json!({
        "x-queue-type": "quorum", "x-dead-letter-exchange": "", "x-dead-letter-routing-key": "5",
        "x-single-active-consumer": true, "x-max-length": 1000, "x-overflow": "reject-publish", "x-delivery-limit": 7,
    });
    for (arguments, assumed) in [
        (json!({ "x-queue-type": "quorum" }), Some(default)),
        (many, Some("a delivery limit of 7")),
        (json!({}), None),
    ] {
        let queue = Queue::existing(plain_config(), &arguments, 1).await;
        for (config, assumed) in [(plain_config(), assumed), (plain_config().assume_delivery_limit(5), None)]
        {
            let findings = check(config, &queue.subscription).await;
            let [found] = &findings[..] else { panic!("{findings:?}") };
            assert_eq!(
                found.what.split_once("assuming ").and_then(|(_, rest)| rest.split(',').next()),
                assumed
            );
            assert_eq!(
                (found.severity, found.fix().contains("assume_delivery_limit=")),
                (Severity::Warn, assumed.is_some())
            );
        }
    }
}

#[tokio::test]
async fn reading_a_declaration_creates_no_queue() {
    let subscription = subscription("missing");
    for _ in 0..2 {
        assert!(check(plain_config(), &subscription).await[0].what.starts_with("it is missing"));
    }
}
