//! A relay is ready after a broker outage although it has nothing left to publish.

use std::sync::Arc;
use std::time::Duration;

use aftercommit_core::{Destination, Message};
use aftercommit_memory::MemoryBroker;
use aftercommit_outbox::driver::{ClaimRequest, Token};
use aftercommit_outbox::{Event, Orders, OutboxStore, Relay};

use crate::database::{Database, HOUR};
use crate::harness::eventually;
use crate::producer_store::ProducerStore;

const SOON: Duration = Duration::from_millis(20);

/// Another relay takes the event that this one has failed to publish, and completes it or keeps it pending.
async fn recovers(store: &impl ProducerStore, is_pending: bool) {
    let (broker, outbox) = (MemoryBroker::new(), store.new_outbox());
    broker.make_queue("orders", None);
    let relay = Relay::new(store.new_outbox()).poll_every(SOON).check_every(SOON).publish_within(5 * SOON);
    let relay = relay.start(Arc::new(broker.connect())).await.unwrap();
    let is_reported = async || relay.health().not_ready().iter().any(|it| it.starts_with("broker: "));
    broker.take_down();
    let event = Event::new(Destination::new("").with_routing_key("orders"), Message::new("{}").with_id("1"));
    store.append(&[event.unwrap()]).await;
    eventually(is_reported, true).await;

    let (token, orders) = (Token::new("other", 1), Orders::default());
    eventually(async || outbox.claim(&token, HOUR, &ClaimRequest::new(1, &orders)).await.unwrap().len(), 1)
        .await;
    if !is_pending {
        outbox.complete(&token, &["1"]).await.unwrap();
    }
    pass(&outbox, if is_pending { Duration::from_mins(2) } else { Duration::from_secs(1) }).await;
    assert!(is_reported().await, "the broker is still unavailable");
    broker.bring_up();
    eventually(async || relay.health().not_ready(), vec![]).await;
    relay.until(async {}).await.unwrap();
}

/// Advances the relay's clock, in steps between which its queries can finish.
async fn pass(outbox: &impl OutboxStore, time: Duration) {
    for _ in 0..20 {
        tokio::time::pause();
        tokio::time::advance(time / 20).await;
        tokio::time::resume();
        outbox.backlog().await.unwrap();
    }
}

#[tokio::test]
async fn relay_recovers_after_another_has_taken_its_event() {
    for is_pending in [false, true] {
        let database = Database::sqlite().await;
        recovers(&database.store, is_pending).await;
        database.remove().await;
    }
}
