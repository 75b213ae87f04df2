//! An event that is far too large fails without being read, and no error quotes a long value.

use std::sync::Arc;

use aftercommit_core::{Broker as _, Destination, Message, Subscription};
use aftercommit_memory::{MemoryBroker, Settings, Time};
use aftercommit_outbox::admin::Status;
use aftercommit_outbox::driver::{ClaimRequest, MAX_METADATA, Token};
use aftercommit_outbox::{Event, Orders, OutboxAdmin as _, OutboxStore as _, Relay};

use crate::database::{Database, HOUR};
use crate::harness::eventually;
use crate::producer_store::{ProducerStore, event};

on_each_database!(
    claim_leaves_out_what_is_too_large_and_counts_every_column,
    oversized_event_fails_and_blocks_only_its_aggregate
);

fn unordered(id: &str, body: &str) -> Event {
    Event::new(Destination::new("orders"), Message::new(body.to_owned()).with_id(id.to_owned())).unwrap()
}

/// Sets a column to this many letters, which are valid JSON as a string.
async fn inflate<S: ProducerStore>(store: &S, id: &str, column: &str, bytes: usize) {
    let value = "x".repeat(bytes);
    store
        .execute(&format!("UPDATE {{s}}.outbox_events SET {column} = '\"{value}\"' WHERE event_id = '{id}'"))
        .await;
}

async fn claim_leaves_out_what_is_too_large_and_counts_every_column<S: ProducerStore>(
    database: &Database<S>,
) {
    let store = &database.store;
    let ids = ["payload", "headers", "routing_key", "fits"];
    store.append(&ids.map(|id| unordered(id, if id == "payload" { "123456" } else { "12345" }))).await;
    inflate(store, "headers", "headers", MAX_METADATA).await;
    inflate(store, "routing_key", "routing_key", MAX_METADATA).await;
    let orders = Orders::default();
    let mut request = ClaimRequest::new(10, &orders);
    request.max_payload = 5;
    let outbox = store.new_outbox();
    let claimed = outbox.claim(&Token::new("relay", 1), HOUR, &request).await.unwrap();
    let [payload, headers, routing_key] = &claimed[..] else {
        panic!("{} events were claimed", claimed.len())
    };
    assert!(payload.is_oversized && payload.message.body.is_none());
    assert!(headers.is_oversized && headers.message.headers.is_empty() && headers.size > MAX_METADATA);
    assert!(routing_key.is_oversized && routing_key.destination.routing_key.len() < 1000);
    let fits = outbox.claim(&Token::new("relay", 2), HOUR, &request).await.unwrap().remove(0);
    assert!(!fits.is_oversized && fits.message.body.as_deref() == Some(b"12345"));
}

async fn oversized_event_fails_and_blocks_only_its_aggregate<S: ProducerStore>(database: &Database<S>) {
    let store = &database.store;
    let broker = MemoryBroker::with_settings(Settings { time: Time::Real, ..Settings::default() });
    broker.declare(&Subscription::topic("billing", "orders").unwrap()).await.unwrap();
    store.append(&[unordered("before", ""), event("large"), event("behind"), unordered("after", "")]).await;
    inflate(store, "large", "routing_key", MAX_METADATA / 2).await;
    inflate(store, "large", "event_type", MAX_METADATA / 2).await;
    let outbox = store.new_outbox();
    let relay = Relay::new(store.new_outbox()).start(Arc::new(broker.connect())).await.unwrap();
    let statuses = async || {
        let mut statuses = Vec::new();
        for id in ["before", "large", "behind", "after"] {
            statuses.push(outbox.show(id).await.unwrap().unwrap().0.status);
        }
        statuses
    };
    eventually(statuses, vec![Status::Published, Status::Failed, Status::Pending, Status::Published]).await;
    relay.until(async {}).await.unwrap();
    let error = outbox.show("large").await.unwrap().unwrap().0.last_error.unwrap();
    assert!(error.contains("x… is too large: the event has 4194") && error.len() < 500, "{error}");
}
