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
            json!({ "x-queue-type": "stream", "x-stream-max-segment-size-bytes": 2_500_000_000_u64 }),
            "stream",
        ),
        (&long, false, json!({ "x-queue-type": "stream" }), "stream"),
        ("lossy", true, json!({ "x-max-priority": 5 }), "auto-delete"),
        (&long, true, json!({}), "auto-delete"),
        ("lossy", false, json!({ "x-queue-type": "quorum", "x-delivery-limit": 0 }), "delivery limit"),
    ] {
        let subscription = subscription(name).unordered();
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
async fn argument_that_drops_messages_is_refused_until_it_is_accepted_by_name() {
    for (setting, value) in
        [("message-ttl", 3000), ("expires", 600_000), ("max-length", 10), ("max-length-bytes", 1000)]
    {
        let arguments = json!({ "x-queue-type": "classic", format!("x-{setting}"): value });
        let queue = Queue::existing(plain_config(), &arguments, 1).await;
        let accepting = queue.subscription.clone().allow_unsafe_setting(setting);
        for (subscription, severity) in
            [(&queue.subscription, Severity::Refuse), (&accepting, Severity::Warn)]
        {
            let findings = queue.broker.check(subscription).await.unwrap();
            let named: Vec<_> = findings.iter().filter_map(|it| Some((it.setting?, it.severity))).collect();
            assert_eq!(named, [(setting, severity)], "{findings:?}");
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
        let subscription = queue.subscription.clone().unordered();
        for (config, assumed) in [(plain_config(), assumed), (plain_config().assume_delivery_limit(5), None)]
        {
            let findings = check(config.single_active_consumer(), &subscription).await;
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
