//! The default inbox retention, on sources that keep messages beyond their settings.

use std::time::Instant;

use aftercommit_end_to_end::node;
use aftercommit_end_to_end::products::{Product, kafka_operator};
use aftercommit_inbox::Retention;
use aftercommit_inbox::retention::REPUBLISHING_TIME;

use super::fixture::{Shop, consumer};
use crate::instance::Instance;

on_each_broker!(retention_outlasts_the_oldest_message_by_the_republishing_time);

/// Each source has the shortest retention that its broker allows. RabbitMQ cannot keep an acknowledged message, so it shows only the
/// republishing time.
async fn retention_outlasts_the_oldest_message_by_the_republishing_time(product: Product) {
    let (url, _node) = match product {
        Product::Kafka => (format!("{}?accept_short_retention=true", product.url("")), None),
        // It keeps its current commit log file.
        Product::RocketMq => {
            let node = node::rocketmq("fileReservedTime=0\n").await;
            (node.url(), Some(node))
        }
        _ => (product.url(""), None),
    };
    let shop = Shop::at(product, url).await;
    // On Pulsar, another subscription's backlog keeps the messages.
    shop.declare(&shop.subscription_of("idle")).await;
    let accepting = shop.subscription().allow_unsafe_setting("fileReservedTime");
    let instance = Instance::start(shop.service(&shop.url).consumer_with(accepting, consumer)).await;
    shop.publish(0..5).await;
    let published_at = Instant::now();
    shop.expect(0..5).await;
    instance.stop().await;
    if product == Product::Kafka {
        let settings = [("cleanup.policy", "compact,delete"), ("retention.ms", "1"), ("segment.ms", "1")];
        kafka_operator().configure_topic(&shop.topic, &settings).unwrap();
    }

    let broker = shop.broker().await;
    let age = published_at.elapsed();
    let retention = Retention::for_sources(&*broker, &[&shop.subscription()]).await.unwrap();
    let kept =
        retention.and_then(|retention| consumer(shop.database.inbox()).retention(retention).retention_age());
    match product {
        Product::Kafka => assert_eq!(kept, None),
        Product::RabbitMq => assert_eq!(kept, Some(REPUBLISHING_TIME)),
        _ => assert!(kept.unwrap() >= REPUBLISHING_TIME + age, "{kept:?} for an age of {age:?}"),
    }
    shop.database.drop_schema().await;
}
