//! Several consumers of one subscription.

use std::time::Duration;

use aftercommit_core::{Delivery, Settled, Source};
use aftercommit_pulsar::SubscriptionType;

use crate::server::Way;
use crate::support::{Topic, ack, ack_all, all_within, many, number, timed};

/// The broker waits a second before it gives a new active consumer messages that the old one may still be handling.
const QUIET: Duration = Duration::from_millis(2500);

struct Member {
    source: Box<dyn Source>,
    way: Way,
}

impl Member {
    async fn new(topic: &Topic) -> Self {
        let way = topic.server.way().unwrap();
        let config = way.config().with_subscription_type(SubscriptionType::Failover);
        Self { source: topic.source_with(config, 200).await, way }
    }

    /// Blocks its traffic in both directions.
    fn kill(&self) {
        for proxy in self.way.proxies() {
            proxy.refuse();
            proxy.cut();
        }
    }
}

#[tokio::test]
async fn a_member_of_a_failover_subscription_goes_on_in_order_where_a_dead_one_was() {
    let topic = Topic::new("failover", None).await;
    let (mut crashing, mut survivor) = (Member::new(&topic).await, Member::new(&topic).await);
    topic.publish(0..100).await;
    let (mut held, mut idle) = (Vec::new(), Vec::new());
    let reading = async {
        while held.len() + idle.len() < 100 {
            tokio::select! {
                some = crashing.source.recv(100) => held.extend(some.unwrap()),
                some = survivor.source.recv(100) => idle.extend(some.unwrap()),
            }
        }
    };
    timed(reading).await;
    // The broker chooses the active consumer.
    if held.is_empty() {
        std::mem::swap(&mut crashing, &mut survivor);
        std::mem::swap(&mut held, &mut idle);
    }
    assert_eq!(held.iter().map(number).collect::<Vec<_>>(), (0..100).collect::<Vec<_>>());
    idle.extend(all_within(&mut survivor.source, QUIET).await);
    assert!(idle.is_empty(), "both consumers received from the same partition");
    for result in ack_all(held.drain(..40).collect()).await {
        assert_eq!(result.unwrap(), Settled::Confirmed);
    }

    crashing.kill();
    // Settled messages are not redelivered; the others are, in order.
    topic.publish(100..120).await;
    for expected in 40..120 {
        let delivery = many(&mut survivor.source, 1).await.remove(0);
        assert_eq!(number(&delivery), expected);
        assert_eq!(ack(delivery).await.unwrap(), Settled::Confirmed);
    }
    topic.until_entries(0).await;
    assert!(held.iter().all(Delivery::is_lost));
    for delivery in held {
        ack(delivery).await.unwrap_err();
    }
    assert!(all_within(&mut survivor.source, QUIET).await.is_empty(), "unexpected redelivery");
}
