//! Partitions share the prefetch.

use std::sync::Arc;

use crate::support::{SUBSCRIPTION_TYPES, Topic, ack_all, number, take, with_timeout};

#[tokio::test]
async fn stalled_partition_does_not_stop_another() {
    for kind in SUBSCRIPTION_TYPES {
        let topic = Topic::new("fair", Some(2)).await;
        let [stalled, other] = [0, 1].map(|index| Topic {
            server: Arc::clone(&topic.server),
            name: format!("{}-partition-{index}", topic.name),
        });
        stalled.publish(1000..1400).await;
        let mut source = topic.source_with(topic.config().with_subscription_type(kind), 100).await;
        let mut held = take(&mut source, 80).await;
        other.publish(0..150).await;
        let mut received = 0;
        while received < 150 {
            let batch = with_timeout(source.recv(100)).await.unwrap();
            let (handled, slow): (Vec<_>, Vec<_>) =
                batch.into_iter().partition(|delivery| number(delivery) < 1000);
            held.extend(slow);
            received += handled.len();
            ack_all(handled).await;
        }
        other.until_entries(0).await;
        assert!(held.len() < 100, "{kind:?}");
    }
}
