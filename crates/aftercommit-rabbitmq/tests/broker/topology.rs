use std::time::Duration;

use aftercommit_core::driver::Diagnostics;
use aftercommit_core::{Broker, BrokerError, FailureClass, Finding, Message, Severity, Subscription};
use aftercommit_rabbitmq::QueueType;
use serde_json::json;
use test_support::broker::only_finding;
use test_support::until::until;

use crate::management::{self, User};
use crate::support::{
    Queue, TIMEOUT, ack, assert_no_delivery, broker, config, full_message, plain_config, preserved_fields,
    send, subscription, take_one, text, unique,
};

fn refused(findings: &[Finding]) -> Vec<&Finding> {
    findings.iter().filter(|finding| finding.severity == Severity::Refuse).collect()
}

/// Repeats the check until the finding appears, because policies become visible late.
async fn find(queue: &Queue, severity: Severity, what: &str) -> Finding {
    let poll = async || {
        let findings = queue.broker.check(&queue.subscription).await.unwrap();
        let found = findings.iter().find(|found| found.severity == severity && found.what.contains(what));
        found.cloned().ok_or_else(|| format!("{findings:?}"))
    };
    until(what, TIMEOUT, poll).await
}

/// The findings once the broker reports the policies of new queues, which it does with their statistics.
async fn check_with_policies(broker: &dyn Broker, subscription: &Subscription) -> Vec<Finding> {
    let poll = async || {
        let findings = broker.check(subscription).await.unwrap();
        let are_visible = findings.iter().all(|found| !found.what.contains("not visible yet"));
        if are_visible { Ok(findings) } else { Err(format!("{findings:?}")) }
    };
    until("the policies are visible", TIMEOUT, poll).await
}

#[tokio::test]
async fn declared_topology_passes_the_check_and_routes_messages() {
    for kind in [QueueType::Quorum, QueueType::Classic] {
        let exchange = unique("exchange");
        let bound = subscription("clean").with_binding(&exchange, "order.*");
        let queue = Queue::declared(config().with_queue_type(kind), bound).await;
        let Queue { broker, subscription } = &queue;
        broker.declare(subscription).await.unwrap();
        assert_eq!(check_with_policies(&**broker, subscription).await, []);

        let to = aftercommit_core::Destination::new(&exchange).with_routing_key("order.created");
        let publisher = broker.publisher().await.unwrap();
        send(&*publisher, to, Message::new("routed")).await.unwrap();
        send(&*publisher, broker.dead_letter(subscription), Message::new("dead")).await.unwrap();
        let mut source = queue.source().await;
        let delivery = take_one(&mut source).await;
        assert_eq!(delivery.message.origin.destination, exchange);
        assert_eq!(delivery.message.origin.routing_key.as_deref(), Some("order.created"));
        assert_eq!(text(&delivery), "routed");
        ack(delivery).await.unwrap();
        let mut dead = broker.dead_letters(subscription).await.unwrap();
        assert_eq!(text(&take_one(&mut dead).await), "dead");
    }
}

#[tokio::test]
async fn missing_parts_are_refused_and_named() {
    let broker = broker(config()).await;
    let source = unique("missing");
    let subscription = Subscription::new("tester", &source)
        .unwrap()
        .failures_at_broker()
        .with_binding("test.no.exchange", "k");
    let own =
        ["dead", "retry.30s", "retry.5min", "retry.30min"].map(|own| format!("queue {source}.tester.{own}"));
    let mut expected = vec![format!("queue {source}")];
    expected.extend(own);
    expected.push("exchange test.no.exchange".to_owned());
    // Twice, because neither checking nor subscribing may declare anything.
    for _ in 0..2 {
        let findings = broker.check(&subscription).await.unwrap();
        let places: Vec<_> = refused(&findings).iter().map(|finding| finding.place.clone()).collect();
        assert_eq!(places, expected);
        assert!(broker.source(&subscription).await.is_err());
    }
}

#[tokio::test]
async fn missing_binding_is_refused_with_the_command_that_fixes_it() {
    let broker = broker(config()).await;
    let (exchange, source) = (unique("exchange"), unique("unbound"));
    let subscription = Subscription::new("tester", &source)
        .unwrap()
        .failures_at_broker()
        .with_binding(&exchange, "order.created");
    let _queue = Queue::of(broker.clone(), subscription.clone());
    broker.declare(&subscription).await.unwrap();
    assert_eq!(check_with_policies(&*broker, &subscription).await, []);
    management::unbind(&source, &exchange, "order.created");
    let findings = check_with_policies(&*broker, &subscription).await;
    let [finding] = &findings[..] else { panic!("{findings:?}") };
    assert_eq!(finding.severity, Severity::Refuse);
    for part in [&exchange, &source, "order.created"] {
        assert!(finding.place.contains(part) && finding.fix().contains(part), "{finding}");
    }
    broker.declare(&subscription).await.unwrap();
    assert_eq!(check_with_policies(&*broker, &subscription).await, []);

    management::unbind(&source, &exchange, "order.created");
    let wider =
        Subscription::new("tester", &source).unwrap().failures_at_broker().with_binding(&exchange, "order.*");
    broker.declare(&wider).await.unwrap();
    assert_eq!(
        check_with_policies(&*broker, &subscription).await,
        [],
        "a wildcard binding should be accepted"
    );
}

#[tokio::test]
async fn check_without_the_management_api_reports_unchecked_settings() {
    let queue = Queue::with(plain_config(), "unseen", None).await;
    let finding = only_finding(&*queue.broker, &queue.subscription).await;
    assert_eq!(finding.severity, Severity::Warn);
    assert!(finding.fix().contains("add ?management="), "{finding}");
    // The binding may be missing.
    let bound = queue.subscription.clone().with_binding("amq.topic", "order.created");
    assert_eq!(queue.broker.check(&bound).await.unwrap()[0].severity, Severity::Unseen);
}

#[tokio::test]
async fn unavailable_management_api_is_only_a_warning() {
    let unused = test_servers::ports::reserve().unwrap();
    let unreachable = format!("http://guest:guest@127.0.0.1:{}", unused.get());
    let queue = Queue::with(plain_config().with_management(&unreachable).unwrap(), "unasked", None).await;
    let finding = only_finding(&*queue.broker, &queue.subscription).await;
    assert_eq!(finding.severity, Severity::Warn);
    assert!(finding.what.contains("failed to fetch"), "{finding}");
}

#[tokio::test]
async fn existing_source_queue_is_used_unchanged() {
    for arguments in [
        json!({ "x-queue-type": "classic", "x-dead-letter-exchange": "amq.fanout" }),
        json!({ "x-queue-type": "classic", "x-max-priority": 5 }),
        json!({ "x-queue-type": "quorum", "x-delivery-limit": -1, "x-single-active-consumer": true }),
    ] {
        let broker = broker(config()).await;
        let subscription = subscription("other");
        let _queue = Queue::of(broker.clone(), subscription.clone());
        management::queue(&subscription.source, &arguments);
        broker.declare(&subscription).await.unwrap();
        let findings = broker.check(&subscription).await.unwrap();
        assert!(findings.iter().all(|finding| finding.severity != Severity::Refuse), "{findings:?}");
        let sent = broker.again(&subscription, Message::new("body"), Duration::ZERO).unwrap();
        broker.publisher().await.unwrap().publish(sent).await.unwrap();
        let received = broker.source(&subscription).await.unwrap().recv(1).await.unwrap().into_vec();
        assert_eq!(received[0].message.body.as_deref(), Some(&b"body"[..]));
    }
}

#[tokio::test]
async fn limits_that_drop_confirmed_messages_are_refused() {
    for (argument, what) in [
        (json!({ "x-max-length": 5 }), "oldest of more than 5 messages"),
        (json!({ "x-message-ttl": 60_000 }), "older than 60000 ms"),
        (json!({ "x-expires": 600_000 }), "deleted with its messages when unused"),
        (json!({ "x-delivery-limit": 9 }), "after 9 deliveries"),
    ] {
        let broker = broker(config()).await;
        let subscription = subscription("limits");
        let mut arguments = argument.clone();
        arguments["x-queue-type"] = "quorum".into();
        management::queue(&subscription.source, &arguments);
        find(&Queue::of(broker, subscription), Severity::Refuse, what).await;
    }
}

#[tokio::test]
async fn check_finds_a_policy_added_after_declaration() {
    let queue = Queue::new("policy").await;
    assert_eq!(check_with_policies(&*queue.broker, &queue.subscription).await, []);
    let _policy = management::Policy::on(&queue.subscription.source, &json!({ "message-ttl": 3_600_000 }));
    let found = find(&queue, Severity::Refuse, "older than 3600000 ms").await;
    assert!(found.fix().contains(&queue.subscription.source), "{found}");
}

#[tokio::test]
async fn length_limit_that_rejects_publishes_is_accepted() {
    let broker = broker(config()).await;
    let subscription = subscription("full");
    let _queue = Queue::of(broker.clone(), subscription.clone());
    let mut arguments =
        json!({ "x-queue-type": "quorum", "x-max-length": 10, "x-overflow": "reject-publish" });
    if management::major_version() >= 4 {
        // The default delivery limit of 20 drops messages, which the check refuses.
        arguments["x-delivery-limit"] = (-1).into();
    }
    management::queue(&subscription.source, &arguments);
    let findings = broker.check(&subscription).await.unwrap();
    let own = format!("queue {}.tester.", subscription.source);
    for finding in refused(&findings) {
        assert!(finding.place.starts_with(&own) && finding.what.contains("missing"), "{finding}");
    }
}

#[tokio::test]
async fn transient_queue_is_refused() {
    let broker = broker(config().with_queue_type(QueueType::Classic)).await;
    let subscription = subscription("transient");
    management::put(
        &format!("queues/%2f/{}", subscription.source),
        &json!({ "durable": false, "arguments": {} }),
    );
    find(&Queue::of(broker, subscription), Severity::Refuse, "not durable").await;
}

#[tokio::test]
async fn missing_permissions_are_refused() {
    let user = User::new("administrator", &json!({ "configure": ".*", "read": ".*", "write": ".*" }));
    let config = config().with_credentials(&user.0, "p");
    let queue = Queue::with(config, "permitted", None).await;
    assert_eq!(check_with_policies(&*queue.broker, &queue.subscription).await, []);
    user.allow(&json!({ "configure": ".*", "read": "^other", "write": "^other" }));
    let findings = queue.broker.check(&queue.subscription).await.unwrap();
    assert_eq!(refused(&findings).len(), 3, "{findings:?}");
    match queue.broker.source(&queue.subscription).await.err().unwrap() {
        BrokerError::Denied { reason, .. } => {
            assert!(reason.contains(&queue.subscription.source), "{reason}")
        }
        error => panic!("{error:?}"),
    }
}

#[tokio::test]
async fn names_beyond_255_bytes_are_refused_before_anything_is_sent() {
    let broker = broker(config()).await;
    let subscription = Subscription::new("tester", "q".repeat(250)).unwrap().failures_at_broker();
    assert_eq!(broker.dead_letter(&subscription).routing_key.len(), 250 + ".tester.dead".len());
    // The dead-letter queue's name would fit, but the tiers' names do not.
    let nearly =
        Subscription::new("tester", "q".repeat(255 - ".tester.dead".len())).unwrap().failures_at_broker();
    for subscription in [subscription, nearly] {
        for result in [broker.declare(&subscription).await, broker.check(&subscription).await.map(|_| ())] {
            assert!(matches!(result, Err(BrokerError::Config(_))), "{result:?}");
        }
        assert!(broker.source(&subscription).await.is_err(), "the source queue should not exist either");
    }
}

#[tokio::test]
async fn missing_or_misconfigured_tier_is_refused_with_a_fix() {
    let queue = Queue::new("tier.checked").await;
    let tier = format!("{}.tester.retry.30s", queue.subscription.source);
    let found = async |what: &str| {
        let found = find(&queue, Severity::Refuse, what).await;
        assert_eq!(found.place, format!("queue {tier}"));
        found.fix().to_owned()
    };
    let early = management::Policy::on(&tier, &json!({ "message-ttl": 7 }));
    assert!(found("message-ttl is 7, not 30000").await.contains(&format!("policy {tier}")));
    drop(early);
    management::delete_queue(&tier);
    assert!(found("missing").await.contains("declare the subscription"));
    management::queue(&tier, &json!({ "x-queue-type": "quorum", "x-message-ttl": 30_000 }));
    assert!(found("dead-letter-exchange is not set").await.contains("delete it when it is empty"));
    management::delete_queue(&tier);
    queue.broker.declare(&queue.subscription).await.unwrap();
    assert_eq!(check_with_policies(&*queue.broker, &queue.subscription).await, []);
}

#[tokio::test]
async fn dead_letter_preserves_id_key_properties_headers_and_body() {
    let queue = Queue::classic("dead").await;
    let publisher = queue.publisher().await;
    let sent = full_message();
    send(&*publisher, queue.destination(), sent.clone()).await.unwrap();
    let mut source = queue.source().await;
    let delivery = take_one(&mut source).await;
    let original = preserved_fields(&delivery);
    let diagnostics = Diagnostics::new(queue.subscription.consumer.clone(), FailureClass::Poison, "bad");
    let copy = diagnostics.dead_letter(&delivery.message, queue.broker.dead_letter(&queue.subscription));
    publisher.publish(copy).await.unwrap();
    ack(delivery).await.unwrap();
    assert_no_delivery(&mut source).await;

    let dead_letter = take_one(&mut queue.broker.dead_letters(&queue.subscription).await.unwrap()).await;
    assert_eq!(preserved_fields(&dead_letter), original);
    let Message { id, key, body, native, headers, .. } = &*dead_letter.message;
    assert_eq!((id, key, body), (&sent.id, &sent.key, &sent.body));
    for (received, sent) in [(native, &sent.native), (headers, &sent.headers)] {
        for (name, value) in sent.iter() {
            assert_eq!(received.get(name), Some(value), "{name}");
        }
    }
    assert_eq!(headers.get("aftercommit-failure-class").unwrap().as_str(), Some("poison"));
}
