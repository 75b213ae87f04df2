//! Partitions, rebalances and staged acknowledgements.

use std::time::Duration;

use aftercommit_core::driver::Progress;
use aftercommit_core::driver::dead_letter::ordering_key;
use aftercommit_core::{Broker, Redelivered, Redelivery, SettleError, Settled};
use aftercommit_memory::MemoryBroker;
use aftercommit_memory::driver::Distribution::Partitioned;
use aftercommit_memory::driver::{Activity, MessageState};
use tokio::time::Instant;

use crate::support::{ack, broker, join, message, order, publish, receive, subscription};

/// The committed and end offsets of the partitions that were written to.
async fn offsets(broker: &MemoryBroker) -> Vec<(u128, u128)> {
    let Ok(Progress::Acknowledged(positions)) = broker.progress(&subscription()).await else {
        panic!("no offsets")
    };
    positions.iter().filter(|it| it.end > 0).map(|it| (it.next, it.end)).collect()
}

#[tokio::test(start_paused = true)]
async fn acknowledgement_is_staged_until_earlier_messages_of_its_partition_are_settled() {
    let broker = broker(Partitioned(2)).await;
    publish(&broker, ["a1", "a2", "z1"].map(order)).await;
    let (_, mut source) = join(&broker).await;
    let [z1, a1, a2] = receive(&mut source, ["z1", "a1", "a2"]).await;
    assert!(a1.partition_hash() == a2.partition_hash() && a1.partition_hash() != z1.partition_hash());
    assert_eq!(ack(a2).await.unwrap(), Settled::Staged);
    assert_eq!(ack(z1).await.unwrap(), Settled::Confirmed);
    let states = Vec::from_iter(broker.messages().iter().map(|entry| entry.state));
    assert_eq!(states, [MessageState::Unsettled, MessageState::Staged]);
    assert_eq!(broker.lag(&subscription()).await.unwrap(), Some(2));
    assert_eq!(offsets(&broker).await, [(0, 2), (1, 1)]);
    assert_eq!(ack(a1).await.unwrap(), Settled::Confirmed);
    assert_eq!(offsets(&broker).await, [(2, 2), (1, 1)]);
}

#[tokio::test(start_paused = true)]
async fn new_owner_starts_at_the_first_uncommitted_message_and_other_partitions_continue() {
    let broker = broker(Partitioned(2)).await;
    publish(&broker, ["a1", "a2", "z1", "z2", "z3", "z4"].map(order)).await;
    let (_, mut old) = join(&broker).await;
    let [z1, a1, z2, a2, z3, z4] = receive(&mut old, ["z1", "a1", "z2", "a2", "z3", "z4"]).await;
    for delivery in [z1, z3, a2] {
        ack(delivery).await.unwrap();
    }
    z4.release(Redelivery::After(Duration::from_secs(60))).await.unwrap();
    let (_, mut new) = join(&broker).await;
    assert!(z2.is_lost() && !a1.is_lost());
    receive(&mut old, []).await;
    let moved = receive(&mut new, ["z2", "z3", "z4"]).await;
    assert!(moved.iter().all(|delivery| delivery.redelivered == Redelivered::Unknown));

    new.close().await.unwrap();
    let _returned = receive(&mut old, ["z2", "z3", "z4"]).await;
    assert!(matches!(ack(z2).await, Err(SettleError::Lost { .. })));
    ack(a1).await.unwrap();
    assert_eq!(offsets(&broker).await, [(2, 2), (1, 4)]);
}

#[tokio::test(start_paused = true)]
async fn staged_acknowledgement_is_lost_with_the_connection() {
    for fault in [MemoryBroker::cut_connections, MemoryBroker::restart, MemoryBroker::disconnect] {
        let broker = broker(Partitioned(2)).await;
        publish(&broker, ["a1", "a2"].map(order)).await;
        let (client, mut source) = join(&broker).await;
        let [_a1, a2] = receive(&mut source, ["a1", "a2"]).await;
        ack(a2).await.unwrap();
        fault(&client);
        client.reconnect();
        let [a1, _a2] = receive(&mut source, ["a1", "a2"]).await;
        ack(a1).await.unwrap();
        assert_eq!(offsets(&broker).await, [(1, 2)]);
    }
}

#[tokio::test(start_paused = true)]
async fn rebalance_moves_only_the_partitions_that_an_equal_share_needs() {
    let broker = broker(Partitioned(6)).await;
    let (sender, rebalances) = std::sync::mpsc::channel();
    broker.observe(move |activity| {
        if let Activity::Rebalanced { owners, .. } = activity {
            sender.send(owners.clone()).unwrap();
        }
    });
    let (first, second, third) = (join(&broker).await, join(&broker).await, join(&broker).await);
    let [a, b, c] = [&first, &second, &third].map(|(client, _)| client.client_id());
    drop(first);
    third.0.disconnect();
    let expected = [[a; 6], [a, a, a, b, b, b], [a, a, c, b, b, c], [b, c, c, b, b, c], [b; 6]];
    assert_eq!(Vec::from_iter(rebalances.try_iter()), expected);
}

#[tokio::test(start_paused = true)]
async fn retries_and_replays_reach_the_owner_and_have_their_own_offsets() {
    for delay in [Duration::ZERO, subscription().retry.tiers()[0]] {
        let broker = broker(Partitioned(2)).await;
        let (_other, (_, mut owner)) = (join(&broker).await, join(&broker).await);
        publish(&broker, [order("z1")]).await;
        let [unsettled] = receive(&mut owner, ["z1"]).await;
        publish(&broker, broker.again(&subscription(), message("z0"), delay)).await;
        assert_eq!(offsets(&broker).await, [(0, 1), (0, 1)]);
        let start = Instant::now();
        let [copy] = receive(&mut owner, ["z0"]).await;
        assert_eq!(start.elapsed(), delay);
        assert_ne!(copy.partition_hash(), unsettled.partition_hash());
        assert_eq!(broker.lag(&subscription()).await.unwrap(), Some(1));
        assert_eq!(ack(copy).await.unwrap(), Settled::Confirmed);
        assert_eq!(offsets(&broker).await, [(0, 1), (1, 1)]);
    }
}

#[tokio::test(start_paused = true)]
async fn replays_with_a_recorded_ordering_key_share_a_partition() {
    let broker = broker(Partitioned(2)).await;
    for mut message in ["a1", "z2"].map(message) {
        ordering_key::record(&mut message.headers, b"customer");
        publish(&broker, broker.again(&subscription(), message, Duration::ZERO)).await;
    }
    assert_eq!(offsets(&broker).await, [(0, 2)]);
}
