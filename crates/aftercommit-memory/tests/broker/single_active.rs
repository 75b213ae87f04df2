//! A single active consumer and its standbys.

use aftercommit_core::driver::Progress;
use aftercommit_core::{Broker, Redelivered, Redelivery, Settled};
use aftercommit_memory::driver::Distribution::{Competing, SingleActive};

use crate::support::{ack, broker, join, message, order, publish, receive, subscription};

#[tokio::test(start_paused = true)]
async fn standbys_take_over_in_turn_and_receive_unsettled_messages_in_order() {
    let broker = broker(SingleActive).await;
    let (client, mut first) = join(&broker).await;
    let ((_, mut second), (_, mut third)) = (join(&broker).await, join(&broker).await);
    publish(&broker, ["a1", "a2", "a3"].map(order)).await;
    let [a1, a2, a3] = receive(&mut first, ["a1", "a2", "a3"]).await;
    a1.release(Redelivery::Now).await.unwrap();
    assert_eq!(ack(a2).await.unwrap(), Settled::Sent);
    publish(&broker, [order("a4")]).await;
    let remaining = ["a1", "a3", "a4"];

    let (taken, ()) = tokio::join!(biased; receive(&mut second, remaining), async { client.disconnect() });
    assert_eq!(taken.map(|it| it.redelivered), [Redelivered::Yes, Redelivered::Yes, Redelivered::No]);
    assert!(a3.is_lost());
    client.reconnect();
    second.close().await.unwrap();
    receive(&mut first, []).await;
    let _taken = receive(&mut third, remaining).await;
    drop(third);
    let _taken = receive(&mut first, remaining).await;
}

#[tokio::test(start_paused = true)]
async fn standby_is_healthy_and_due_retry_joins_the_queue_for_the_active_source() {
    let broker = broker(SingleActive).await;
    let ((_, mut active), (_, mut standby)) = (join(&broker).await, join(&broker).await);
    let delay = subscription().retry.tiers()[0];
    publish(&broker, broker.again(&subscription(), message("a1"), delay)).await;
    tokio::time::advance(delay).await;
    publish(&broker, [order("a2")]).await;
    receive(&mut standby, []).await;
    assert!(standby.health().is_up());
    assert_eq!(broker.progress(&subscription()).await.unwrap(), Progress::Depth(2));
    let _unsettled = receive(&mut active, ["a1", "a2"]).await;
    assert_eq!(broker.progress(&subscription()).await.unwrap(), Progress::Depth(0));
    broker.take_down();
    assert!(broker.progress(&subscription()).await.unwrap_err().is_retryable());
}

#[tokio::test(start_paused = true)]
async fn released_messages_return_in_the_order_of_release() {
    let broker = broker(SingleActive).await;
    let (_, mut source) = join(&broker).await;
    publish(&broker, ["a1", "a2"].map(order)).await;
    for delivery in receive(&mut source, ["a1", "a2"]).await.into_iter().rev() {
        assert_eq!(delivery.release(Redelivery::Now).await.unwrap(), Settled::Staged);
    }
    let _returned = receive(&mut source, ["a2", "a1"]).await;
}

#[tokio::test(start_paused = true)]
async fn recreated_queue_keeps_its_ordered_mode() {
    let broker = broker(Competing).await;
    let ordered = subscription().failures_in_database().ordered();
    let mut active = broker.source(&ordered).await.unwrap();
    let mut standby = broker.source(&ordered).await.unwrap();
    broker.delete_queue(&ordered.source);
    broker.declare(&ordered).await.unwrap();
    publish(&broker, ["a1", "a2"].map(order)).await;
    receive(&mut standby, []).await;
    let _unsettled = receive(&mut active, ["a1", "a2"]).await;
}

#[tokio::test(start_paused = true)]
async fn sources_of_an_ordered_subscription_do_not_compete() {
    let broker = broker(Competing).await;
    let ordered = subscription().failures_in_database().ordered();
    let mut active = broker.source(&ordered).await.unwrap();
    let mut standby = broker.source(&ordered).await.unwrap();
    publish(&broker, ["a1", "a2"].map(order)).await;
    receive(&mut standby, []).await;
    let _unsettled = receive(&mut active, ["a1", "a2"]).await;
    drop(active);
    let _taken = receive(&mut standby, ["a1", "a2"]).await;
    assert_eq!(broker.replay_window(&ordered).await.unwrap(), Some(std::time::Duration::ZERO));
}
