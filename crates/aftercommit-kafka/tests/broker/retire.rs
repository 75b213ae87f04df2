//! Retiring a subscription and finding its readers, in an adopted group.

use aftercommit_core::{Broker, Subscription};

use crate::support::{broker, config, consume, delete_topics, operate_on, publish_to, unique};

async fn declared(broker: &dyn Broker) -> Subscription {
    let subscription = Subscription::new("tester", unique("adopted")).unwrap();
    broker.declare(&subscription).await.unwrap();
    publish_to(broker, &subscription.source, 0, &["first"]).await;
    subscription
}

async fn offset(group: &str, of: &Subscription) -> Option<i64> {
    let topic = of.source.clone();
    operate_on(group, move |operator, group| operator.committed(group, &topic)).await.get(&0).copied()
}

#[tokio::test]
async fn sources_of_one_group_have_their_own_readers_and_positions() {
    let group = unique("shared");
    let broker = broker(config().with_group(&group)).await;
    let orders = declared(&*broker).await;
    let refunds = declared(&*broker).await;
    let mut source = broker.source(&orders).await.unwrap();
    consume(&mut source, "first").await;
    assert_eq!(broker.has_readers(&orders).await.unwrap(), Some(true));
    assert_eq!(broker.has_readers(&refunds).await.unwrap(), Some(false));
    broker.retire(&orders).await.unwrap_err();
    broker.retire(&refunds).await.unwrap();
    source.close().await.unwrap();

    broker.retire(&refunds).await.unwrap();
    assert_eq!(offset(&group, &orders).await, Some(1));
    broker.retire(&orders).await.unwrap();
    assert_eq!(offset(&group, &orders).await, None);
    delete_topics(vec![orders.source, refunds.source]).await;
}

#[tokio::test]
async fn stopped_static_member_is_not_reported_as_a_reader() {
    let member = broker(config().with_group_instance_id("billing-0")).await;
    let observer = broker(config()).await;
    let subscription = declared(&*member).await;
    let mut source = member.source(&subscription).await.unwrap();
    consume(&mut source, "first").await;
    source.close().await.unwrap();
    assert_eq!(observer.has_readers(&subscription).await.unwrap(), None);
    delete_topics(vec![subscription.source]).await;
}
