use aftercommit_core::SettleError;
use aftercommit_rabbitmq::QueueType;
use test_support::logs;

use super::{until_down, until_up};
use crate::management;
use crate::support::{Queue, ack, assert_no_delivery, config, take_one, text};

#[tokio::test]
async fn consuming_resumes_when_a_deleted_queue_is_recreated() {
    logs::capture();
    for kind in [QueueType::Quorum, QueueType::Classic] {
        let queue = Queue::with(config().with_queue_type(kind), "recreated", None).await;
        queue.publish(["old"]).await;
        let mut source = queue.source().await;
        let health = source.health();
        let stale = take_one(&mut source).await;
        management::delete_queue(&queue.subscription.source);
        until_down(&health).await;
        let failure = ["failed to resubscribe", &queue.subscription.source];
        logs::wait_for(&failure).await;
        assert_no_delivery(&mut source).await;
        let reason = health.reason().unwrap();
        assert!(reason.contains(&queue.subscription.source), "{reason}");
        assert_eq!(logs::count(&failure), 1);
        queue.broker.declare(&queue.subscription).await.unwrap();
        until_up(&health).await;
        queue.publish(["new"]).await;
        let fresh = take_one(&mut source).await;
        assert_eq!(text(&fresh), "new");
        let result = ack(stale).await;
        assert!(matches!(result, Err(SettleError::Lost { .. })), "{result:?}");
        ack(fresh).await.unwrap();
    }
}
