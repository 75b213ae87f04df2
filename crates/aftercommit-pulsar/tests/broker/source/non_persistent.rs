//! Non-persistent source topics.

use aftercommit_core::{Broker as _, Outgoing, Severity};
use aftercommit_pulsar::Pulsar;
use test_support::pulsar::server::NODES;

use crate::support::{Topic, ack_all, numbers, take};

#[tokio::test]
async fn non_persistent_topic_is_consumed_with_a_warning_if_loss_is_accepted() {
    for partitions in [None, Some(2)] {
        let name = format!("non-persistent://public/default/test.{}", uuid::Uuid::new_v4().simple());
        let topic = Topic { server: NODES.shared().await.unwrap(), name };
        let mut config = topic.config().with_accept_message_loss(true);
        if let Some(count) = partitions {
            config = config.with_partitions(count).unwrap();
        }
        let (broker, subscription) = (Pulsar::connect(config).await.unwrap(), topic.subscription(100));
        broker.declare(&subscription).await.unwrap();
        let found = broker.check(&subscription).await.unwrap();
        assert!(matches!(&found[..], [only] if only.severity == Severity::Warn), "{found:?}");
        let mut source = broker.source(&subscription).await.unwrap();
        assert!(!source.capabilities().has_positions);
        topic.publish(0..5).await;
        topic.publish_batches(5..15, 5).await;
        let received = take(&mut source, 15).await;
        assert_eq!(numbers(&received), (0..15).collect());
        assert_eq!(received[0].message.origin.position, None);
        let copy = Outgoing::new(broker.dead_letter(&subscription), (*received[0].message).clone());
        broker.publisher().await.unwrap().publish(copy).await.unwrap();
        assert!(ack_all(received).await.iter().all(Result::is_ok));
        source.close().await.unwrap();
    }
}
