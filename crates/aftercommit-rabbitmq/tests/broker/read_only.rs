//! Subscriptions with failures in the database.

use aftercommit_core::{BrokerError, Concern, Finding, NearDeliveryLimit, Severity, Subscription};
use serde_json::json;
use url::Url;

use crate::management::{self, User};
use crate::support::{Queue, ack, broker, config, plain_config, take_one, text, unique};

/// A user who may only read one queue.
fn reader(queue: &str) -> User {
    User::new("", &json!({ "configure": "", "read": format!("^{queue}$"), "write": "" }))
}

fn subscription(label: &str) -> Subscription {
    crate::support::subscription(label).failures_in_database().unordered()
}

fn refusals(findings: Vec<Finding>) -> Vec<Finding> {
    findings.into_iter().filter(|finding| finding.severity == Severity::Refuse).collect()
}

#[tokio::test]
async fn read_permission_on_the_source_is_sufficient() {
    let exchange = unique("events");
    let queue = Queue::declared(config(), subscription("read-only").with_binding(&exchange, "a")).await;
    let subscription = &queue.subscription;
    let user = reader(&subscription.source);
    let mut denied = Url::parse(&test_servers::services::rabbitmq::management_url().unwrap()).unwrap();
    denied.set_username(&user.0).and_then(|()| denied.set_password(Some("p"))).unwrap();
    for config in [plain_config(), config(), plain_config().with_management(denied.as_str()).unwrap()] {
        let broker = broker(config.with_credentials(&user.0, "p")).await;
        broker.declare(subscription).await.unwrap();
        let findings = broker.check(subscription).await.unwrap();
        assert!(findings.iter().all(|finding| finding.concern == Concern::Unchecked), "{findings:?}");
        queue.publish(["m"]).await;
        broker.lag(subscription).await.unwrap();
        let mut source = broker.source(subscription).await.unwrap();
        ack(take_one(&mut source).await).await.unwrap();
        source.close().await.unwrap();
    }
    let unbound = subscription.clone().with_binding(&exchange, "b");
    let declared = broker(config().with_credentials(&user.0, "p")).await.declare(&unbound).await;
    assert!(matches!(declared, Err(BrokerError::Denied { .. })), "{declared:?}");
}

#[tokio::test]
async fn order_of_a_queue_with_hidden_arguments_must_be_stated() {
    let queue = Queue::declared(plain_config(), subscription("hidden").ordered_by_key()).await;
    let user = reader(&queue.subscription.source);
    let unaware = broker(plain_config().with_credentials(&user.0, "p")).await;
    let refused = refusals(unaware.check(&queue.subscription).await.unwrap());
    assert!(
        matches!(&refused[..], [only] if only.fix().contains("single_active_consumer=true")),
        "{refused:?}"
    );
    assert!(unaware.source(&queue.subscription).await.is_err());

    let stated = broker(plain_config().with_credentials(&user.0, "p").single_active_consumer()).await;
    assert_eq!(refusals(stated.check(&queue.subscription).await.unwrap()), []);
    let with_management = broker(config().with_credentials(&user.0, "p")).await;
    for broker in [stated, with_management] {
        broker.source(&queue.subscription).await.unwrap().close().await.unwrap();
    }
}

/// A relay's user usually has no permission on a required consumer's queue.
#[tokio::test]
async fn missing_source_is_refused_for_a_user_without_permission_on_it() {
    let user = reader("other");
    let subscription = subscription("deleted");
    let findings = broker(config().with_credentials(&user.0, "p")).await.check(&subscription).await.unwrap();
    let place = format!("queue {}", subscription.source);
    assert_eq!(refusals(findings).iter().filter(|finding| finding.place == place).count(), 1);
}

#[tokio::test]
async fn message_near_the_delivery_limit_is_marked_before_it_is_copied() {
    let queue = Queue::of(broker(plain_config()).await, subscription("limited"));
    management::queue(
        &queue.subscription.source,
        &json!({ "x-queue-type": "quorum", "x-delivery-limit": 5 }),
    );
    queue.publish(["kept"]).await;
    for is_marked in [false, false, true, true].repeat(2) {
        let mut source = queue.source().await;
        assert_eq!(take_one(&mut source).await.context::<NearDeliveryLimit>().is_some(), is_marked);
        source.close().await.unwrap();
    }
}

#[tokio::test]
async fn dead_lettering_source_keeps_its_arguments_and_needs_its_target() {
    let at_broker = Subscription::new("tester", unique("switched")).unwrap().failures_at_broker();
    let in_database = at_broker.clone().failures_in_database().unordered();
    let queue = Queue::of(broker(config()).await, at_broker.clone());
    let dead = queue.broker.dead_letter(&at_broker).routing_key;
    let arguments = json!({
        "x-queue-type": "quorum", "x-delivery-limit": 50, "x-dead-letter-exchange": "", "x-dead-letter-routing-key": dead,
    });
    management::queue(&at_broker.source, &arguments);
    queue.publish(["kept"]).await;
    for subscription in [&at_broker, &in_database, &at_broker] {
        queue.broker.declare(subscription).await.unwrap();
        assert_eq!(refusals(queue.broker.check(subscription).await.unwrap()), []);
        assert_eq!(management::arguments(&subscription.source), arguments);
    }
    let mut source = queue.broker.source(&in_database).await.unwrap();
    management::delete_queue(&format!("{}.tester.retry.30s", at_broker.source));
    assert_eq!(refusals(queue.broker.check(&in_database).await.unwrap()), []);
    assert_eq!(text(&take_one(&mut source).await), "kept");
    management::delete_queue(&dead);
    let refused = refusals(queue.broker.check(&in_database).await.unwrap());
    assert!(matches!(&refused[..], [only] if only.what.contains("dropped after 50")), "{refused:?}");
}
