//! The leases of a process that has ended are taken over long before they expire, and those of a running one are not.

use std::sync::Arc;

use aftercommit_core::driver::facts::RelayHeartbeat;
use aftercommit_core::{Broker as _, Subscription};
use aftercommit_inbox::driver::failures::Scope;
use aftercommit_memory::{MemoryBroker, Settings, Time};
use aftercommit_outbox::driver::{ClaimRequest, Token};
use aftercommit_outbox::{Orders, OutboxStore as _, Relay};
use test_support::broker::take;

use crate::database::{Database, HOUR};
use crate::harness::{enqueue, eventually, message};
use crate::producer_store::{ProducerStore, event};
use crate::stored_failures::{hourly, orders, request};

on_each_database!(
    relay_publishes_the_events_of_an_ended_relay_in_order,
    instance_takes_over_the_keys_of_an_ended_instance
);

async fn relay_publishes_the_events_of_an_ended_relay_in_order<S: ProducerStore>(database: &Database<S>) {
    let broker = MemoryBroker::with_settings(Settings { time: Time::Real, ..Settings::default() });
    let subscription = Subscription::topic("billing", "orders").unwrap();
    broker.declare(&subscription).await.unwrap();
    database.store.append(&["1", "2", "3"].map(event)).await;

    let first = database.other_store().await.new_outbox();
    let mut heartbeat = RelayHeartbeat::default();
    heartbeat.id = "web:1:0123456789abcdef".to_owned();
    first.record_heartbeat(&heartbeat).await.unwrap();
    let token = Token::new(&format!("{}0", Token::prefix_of(&heartbeat.id)), 1);
    let claimed = first.claim(&token, HOUR, &ClaimRequest::new(2, &Orders::default())).await.unwrap();
    assert_eq!(claimed.len(), 2);
    assert_eq!(database.store.new_outbox().release_abandoned().await.unwrap(), 0, "the first relay runs");

    let second = Relay::new(database.store.new_outbox()).start(Arc::new(broker.connect())).await.unwrap();
    drop(first);
    let mut source = broker.source(&subscription).await.unwrap();
    let received = take(&mut source, 3).await;
    let ids: Vec<_> = received.iter().map(|delivery| delivery.message.id.clone().unwrap()).collect();
    assert_eq!(ids, ["1", "2", "3"]);
    second.until(async {}).await.unwrap();
}

async fn instance_takes_over_the_keys_of_an_ended_instance<S: ProducerStore>(database: &Database<S>) {
    let scope = Scope::of(&orders(hourly().blocking_keys()));
    enqueue(&database.store, &scope, [message("a", 1), message("a", 2)]).await;
    let first = database.other_store().await.failure_store();
    assert_eq!(first.lease(&scope, &request("first")).await.unwrap().rows.len(), 2);
    let second = database.store.failure_store();
    assert!(!second.release_abandoned(&scope, HOUR).await.unwrap(), "the first instance runs");
    assert!(second.lease(&scope, &request("second")).await.unwrap().rows.is_empty());

    drop(first);
    eventually(async || second.release_abandoned(&scope, HOUR).await.unwrap(), true).await;
    let leased = second.lease(&scope, &request("second")).await.unwrap();
    assert!(leased.keys[0].is_takeover);
    assert!(leased.rows.len() == 2 && leased.rows[0].id < leased.rows[1].id);
}
