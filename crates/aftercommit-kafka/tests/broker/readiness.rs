//! A source becomes ready again without a record.

use crate::support::{broker, config, delete_topics, subscription, until_down_with, until_up};

#[tokio::test]
async fn member_without_partitions_is_ready_once_its_topic_is_recreated() {
    let config = config().with_partitions(1).unwrap();
    let config = config.with_property("topic.metadata.refresh.interval.ms", "1000").unwrap();
    let broker = broker(config).await;
    let subscription = subscription("standby").failures_in_database();
    broker.declare(&subscription).await.unwrap();
    let sources = [broker.source(&subscription).await.unwrap(), broker.source(&subscription).await.unwrap()];
    for source in &sources {
        until_up(&source.health()).await;
    }
    delete_topics(vec![subscription.source.clone()]).await;
    for source in &sources {
        until_down_with(&source.health(), "does not exist").await;
    }
    broker.declare(&subscription).await.unwrap();
    for source in &sources {
        until_up(&source.health()).await;
    }
    for source in sources {
        source.close().await.unwrap();
    }
    delete_topics(vec![subscription.source]).await;
}
