use std::collections::BTreeSet;

use aftercommit_conformance::driver::proxy::{Direction, Pattern};
use aftercommit_end_to_end::products::proxied_rabbitmq;
use aftercommit_end_to_end::queue::Queue;

use super::fixture::{config, database, events, received, tear_down, test_relay};

/// `basic.ack`.
const CONFIRM: &[u8] = b"\0\x3c\0\x50";

/// The connection drops after the broker has stored a message, with the confirm in flight.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn event_is_republished_with_the_same_id() {
    let db = database("confirm").await;
    let queue = Queue::shared(db.schema()).await;
    db.append(&events(&queue.destination(), 5)).await;
    let (proxy, proxied) = proxied_rabbitmq();
    let lost = proxy.cut_before(Direction::ToClient, Pattern::bytes(CONFIRM));
    let broker = aftercommit_rabbitmq::connect(config(&proxied)).await.unwrap();
    let relay = test_relay(db.inbox().outbox()).start(broker).await.unwrap();
    lost.fired().await;
    db.wait_for_events(5, "status = 'published' AND attempts = 0").await;
    tear_down([relay], &db).await;
    // Each event arrives at least once, and those stored before the cut arrive twice.
    let ids = received(&queue, |ids| ids.len() > 5 && BTreeSet::from_iter(ids).len() == 5).await;
    assert!(ids.len() <= 10, "{ids:?}");
}
