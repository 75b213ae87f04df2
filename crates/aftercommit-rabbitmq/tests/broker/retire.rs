//! Removing a subscription, and looking it up as another service's relay does.

use std::time::Duration;

use aftercommit_core::{BrokerError, Message, RetryPolicy, Severity, SourceState, Subscription};
use serde_json::json;

use crate::management::{self, User};
use crate::support::{Queue, broker, config, plain_config, subscription, unique};

async fn state(queue: &Queue, name: &str) -> SourceState {
    queue.broker.source_state(&Subscription::new("tester", name).unwrap()).await.unwrap()
}

#[tokio::test]
async fn retired_queue_is_missing_without_the_management_api() {
    let queue =
        Queue::declared(plain_config(), subscription("retired").with_binding(unique("events"), "#")).await;
    let Queue { broker, subscription } = &queue;
    let tier = broker
        .again(subscription, Message::default(), Duration::from_secs(30))
        .unwrap()
        .destination
        .routing_key;
    assert_eq!(state(&queue, &tier).await, SourceState::Present);

    broker.retire(subscription).await.unwrap();

    let findings = broker.check(subscription).await.unwrap();
    let place = format!("queue {}", subscription.source);
    assert!(findings.iter().any(|it| it.place == place && it.severity == Severity::Refuse), "{findings:?}");
    for name in [&subscription.source, &tier, &broker.dead_letter(subscription).routing_key] {
        assert_eq!(state(&queue, name).await, SourceState::Missing, "{name}");
    }
}

#[tokio::test]
async fn tiers_of_an_earlier_policy_are_found_with_the_management_api() {
    let policy = RetryPolicy::new([Duration::from_mins(7)]).unwrap();
    let queue = Queue::declared(config(), subscription("earlier").with_retry(policy)).await;
    let tier = format!("{}.tester.retry.7min", queue.subscription.source);
    let unrelated = format!("{tier}.audit");
    management::queue(&unrelated, &json!({}));
    assert_eq!(state(&queue, &tier).await, SourceState::Present);

    queue.broker.retire(&Subscription::new("tester", &queue.subscription.source).unwrap()).await.unwrap();

    assert_eq!(state(&queue, &tier).await, SourceState::Missing);
    assert_eq!(state(&queue, &unrelated).await, SourceState::Present);
    management::delete_queue(&unrelated);
}

#[tokio::test]
async fn user_without_permission_sees_no_missing_queue_and_cannot_remove_it() {
    let subscription =
        subscription("foreign").failures_in_database().unordered().with_binding(unique("events"), "#");
    let queue = Queue::declared(plain_config(), subscription).await;
    let subscription = &queue.subscription;
    let user = User::new("", &json!({ "configure": "", "read": "", "write": "" }));
    let relay = broker(plain_config().with_credentials(&user.0, "p")).await;

    assert_ne!(relay.source_state(subscription).await.unwrap(), SourceState::Missing);
    assert_ne!(relay.has_readers(subscription).await.unwrap(), Some(true));
    let findings = relay.check(subscription).await.unwrap();
    assert!(findings.iter().all(|it| it.severity != Severity::Refuse), "{findings:?}");
    for (result, permission) in [
        (relay.retire(subscription).await, "configure on queue"),
        (relay.unbind(subscription, &subscription.bindings[0]).await, "write on queue"),
    ] {
        assert!(
            matches!(&result, Err(BrokerError::Denied { reason, .. }) if reason.contains(permission)),
            "{result:?}"
        );
    }
}
