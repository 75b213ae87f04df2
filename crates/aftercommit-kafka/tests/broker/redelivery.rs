//! Which messages the source reports as first deliveries.

use std::sync::Arc;
use std::time::Duration;

use aftercommit_core::{
    Broker, Destination, Message, Outgoing, Publisher, Redelivered, Redelivery, Subscription,
};
use aftercommit_kafka::connect;
use futures_util::future::try_join_all;
use test_support::kafka::server::NODES;

use crate::support::{ack, body, clean_up, config, config_at, declared, take, take_one, unique};

/// The session of the member that crashes. The next member waits it out, and the first must settle a message within it.
const SHORT_SESSION: Duration = Duration::from_secs(5);

/// Long enough that a busy machine does not expire the other members, which would lose their deliveries.
const SESSION: Duration = Duration::from_secs(60);

async fn publish(publisher: &dyn Publisher, topic: &str, numbers: std::ops::Range<u32>) {
    let to = Destination::new(topic);
    let sends =
        numbers.map(|number| publisher.publish(Outgoing::new(to.clone(), Message::new(number.to_string()))));
    try_join_all(sends).await.unwrap();
}

#[tokio::test]
async fn new_messages_after_a_graceful_close_are_first_deliveries() {
    let (broker, subscription) = declared(config().with_partitions(1).unwrap(), "first").await;
    let publisher = broker.publisher().await.unwrap();
    for round in 0..3 {
        publish(&*publisher, &subscription.source, round * 5..round * 5 + 5).await;
        let mut source = broker.source(&subscription).await.unwrap();
        for delivery in take(&mut source, 5).await {
            assert_eq!(delivery.redelivered, Redelivered::No, "{} in round {round}", body(&delivery));
            ack(delivery).await.unwrap();
        }
        source.close().await.unwrap();
    }
    clean_up(&subscription).await;
}

/// Also when later messages were settled, and when buffered ones were never delivered.
#[tokio::test]
async fn graceful_close_flags_only_in_flight_messages_as_possible_redeliveries() {
    let (broker, subscription) = declared(config().with_partitions(1).unwrap(), "out").await;
    publish(&*broker.publisher().await.unwrap(), &subscription.source, 0..10).await;
    let mut source = broker.source(&subscription).await.unwrap();
    let mut in_flight = take(&mut source, 4).await;
    in_flight.remove(0).release(Redelivery::Now).await.unwrap();
    let released = take_one(&mut source).await;
    assert_eq!((body(&released).as_str(), released.redelivered), ("0", Redelivered::Yes), "released locally");
    // It was released by a process that survived.
    in_flight.remove(2).release(Redelivery::Now).await.unwrap();
    source.close().await.unwrap();
    let mut source = broker.source(&subscription).await.unwrap();
    for delivery in take(&mut source, 10).await {
        let was_in_flight = body(&delivery).parse::<u32>().unwrap() < 3;
        let flag = if was_in_flight { Redelivered::Unknown } else { Redelivered::No };
        assert_eq!(delivery.redelivered, flag, "{}", body(&delivery));
    }
    source.close().await.unwrap();
    clean_up(&subscription).await;
}

/// A member that survives a revocation was not crashed by any of its messages.
#[tokio::test]
async fn graceful_rebalance_flags_no_redeliveries() {
    let (broker, subscription) = declared(config().with_partitions(2).unwrap(), "moved").await;
    let publisher = broker.publisher().await.unwrap();
    for partition in ["0", "1"] {
        let to = Destination::new(&subscription.source).with_routing_key(partition);
        for _ in 0..5 {
            publisher.publish(Outgoing::new(to.clone(), Message::new(partition))).await.unwrap();
        }
    }
    let mut first = broker.source(&subscription).await.unwrap();
    drop(take(&mut first, 10).await);
    let mut second = broker.source(&subscription).await.unwrap();
    for delivery in take(&mut second, 5).await {
        assert_eq!(delivery.redelivered, Redelivered::No);
    }
    first.close().await.unwrap();
    second.close().await.unwrap();
    clean_up(&subscription).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn crash_flags_only_reserved_offsets_as_possible_redeliveries() {
    let server = NODES.shared().await.unwrap();
    let (route, subscription) =
        (server.route().unwrap(), Subscription::new("tester", unique("crash")).unwrap().failures_at_broker());
    let subscription = subscription.with_prefetch(10).unwrap();
    let survivor = member(&server.bootstrap(), SESSION).await;
    survivor.declare(&subscription).await.unwrap();
    let publisher = survivor.publisher().await.unwrap();
    publish(&*publisher, &subscription.source, 0..5).await;

    let crashing = member(&route.bootstrap(), SHORT_SESSION).await;
    let mut source = crashing.source(&subscription).await.unwrap();
    let mut in_flight = take(&mut source, 5).await;
    assert!(in_flight.iter().all(|delivery| delivery.redelivered == Redelivered::No));
    ack(in_flight.remove(0)).await.unwrap();
    route.disconnect();
    drop(source);

    publish(&*publisher, &subscription.source, 5..300).await;
    let mut source = survivor.source(&subscription).await.unwrap();
    let mut flagged = Vec::new();
    for _ in 1..300 {
        let delivery = take_one(&mut source).await;
        match delivery.redelivered {
            Redelivered::No => {}
            flag => flagged.push((body(&delivery).parse::<u32>().unwrap(), flag)),
        }
        ack(delivery).await.unwrap();
    }
    let unknown = |number| (number, Redelivered::Unknown);
    assert!(flagged.starts_with(&[1, 2, 3, 4].map(unknown)), "{flagged:?}");
    assert!(flagged.len() < 100, "too many possible redeliveries: {flagged:?}");
    source.close().await.unwrap();
}

async fn member(bootstrap: &str, session: Duration) -> Arc<dyn Broker> {
    let config = config_at(bootstrap);
    connect(config.with_partitions(1).unwrap().with_session_timeout(session).unwrap()).await.unwrap()
}
