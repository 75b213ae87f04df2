//! Messages with a delivery time.

use std::time::{SystemTime, UNIX_EPOCH};

use aftercommit_core::{Broker as _, Destination, HeaderValue, Message, Outgoing};
use aftercommit_pulsar::{Pulsar, SubscriptionType};
use futures_util::future::join_all;

use crate::support::{SUBSCRIPTION_TYPES, Topic, ack, number, take_one};

pub(super) fn now() -> i64 {
    SystemTime::now().duration_since(UNIX_EPOCH).unwrap().as_millis().try_into().unwrap()
}

/// The broker delays it on the first two types, sometimes by a second too little, and not at all on the others.
#[tokio::test]
async fn delivery_time_is_honoured_on_every_subscription_type() {
    join_all(SUBSCRIPTION_TYPES.map(check_delayed_delivery)).await;
}

async fn check_delayed_delivery(kind: SubscriptionType) {
    let topic = Topic::new("delayed", None).await;
    let mut source = topic.source_with(topic.config().with_subscription_type(kind), 10).await;
    let publisher = Pulsar::connect(topic.config()).await.unwrap().publisher().await.unwrap();
    let at = now() + 3000;
    let mut later = Message::new("1");
    later.native.set("deliver_at_time", HeaderValue::I64(at));
    for message in [later, Message::new("2")] {
        publisher.publish(Outgoing::new(Destination::new(&topic.name), message)).await.unwrap();
    }
    for _ in 0..2 {
        let delivery = take_one(&mut source).await;
        let is_delayed = number(&delivery) == 1;
        assert!(!is_delayed || now() >= at, "{kind:?}: {} ms too early", at - now());
        let shown = delivery.message.commands.get("deliver_at_time");
        assert_eq!(shown, is_delayed.then_some(&HeaderValue::I64(at)), "{kind:?}");
        ack(delivery).await.unwrap();
    }
    topic.until_entries(0).await;
}
