//! Commits that wake the relay of the same process, and the query with which a relay polls.

use std::sync::Arc;
use std::time::Duration;

use aftercommit_core::{Broker as _, Destination, Failure, Message, Subscription};
use aftercommit_inbox::{BatchHandler, Consumer, Deduplicator, Handled, Handler, Lease, LeaseHandler};
use aftercommit_outbox::driver::{ClaimRequest, Destinations, Place, Token, Unsent, Verdict};
use aftercommit_outbox::{Event, Orders, OutboxStore as _, Relay};
use async_trait::async_trait;

use crate::database::{Database, HOUR};
use crate::harness::{Harness, eventually, message, stop};
use crate::producer_store::{ProducerStore, event};

on_each_database!(every_kind_of_handler_wakes_the_relay, poll_claims_what_a_claim_would);

/// Appends an event with the message's id, in the way that its key names.
struct Forward<S>(S);

impl<S: ProducerStore> Forward<S> {
    fn event(message: &Message) -> [Event; 1] {
        [event(&message.resolved_id().unwrap().to_string())]
    }

    async fn append(&self, db: &mut S::Connection, message: &Message) -> Result<Handled, Failure> {
        self.0.new_outbox().append(db, &Self::event(message)).await?;
        Ok(Handled::Applied)
    }
}

#[async_trait]
impl<S: ProducerStore> Handler<S> for Forward<S> {
    async fn handle(&self, db: &mut S::Connection, message: &Message) -> Result<Handled, Failure> {
        self.append(db, message).await
    }
}

#[async_trait]
impl<S: ProducerStore> BatchHandler<S> for Forward<S> {
    async fn handle(&self, db: &mut S::Connection, messages: &[&Message]) -> Result<Vec<Handled>, Failure> {
        let mut results = Vec::new();
        for message in messages {
            results.push(self.append(db, message).await?);
        }
        Ok(results)
    }
}

#[async_trait]
impl<S: ProducerStore> LeaseHandler<S> for Forward<S> {
    type Output = ();

    async fn handle(&self, _: &Lease) -> Result<(), Failure> {
        Ok(())
    }

    async fn complete(&self, db: &mut S::Connection, (): &(), message: &Message) -> Result<Handled, Failure> {
        self.append(db, message).await
    }
}

async fn every_kind_of_handler_wakes_the_relay<S: ProducerStore + Clone>(database: &Database<S>) {
    let store = &database.store;
    let harness =
        Harness::new(database, Subscription::new("billing", "requests").unwrap().failures_at_broker()).await;
    harness.broker.declare(&Subscription::topic("mail", "orders").unwrap()).await.unwrap();
    let relay = Relay::new(store.new_outbox()).poll_every(HOUR);
    let relay = relay.start(Arc::new(harness.broker.connect())).await.unwrap();
    let mut events = 0;
    let mut expect_next = async || {
        events += 1;
        // Once the event is marked as published, the relay has at most one more poll.
        let state = async || {
            (
                harness.broker.depth("orders.mail").unwrap().ready,
                store.new_outbox().backlog().await.unwrap().pending,
            )
        };
        eventually(state, (events, 0)).await;
    };

    store.append(&[event("own")]).await;
    store.new_outbox().wake_relays();
    expect_next().await;

    let handler = || Forward(store.clone());
    for (key, consumer) in [
        ("single", Consumer::new(store.clone(), handler())),
        ("batch", Consumer::batch(store.clone(), handler())),
        ("lease", Consumer::leased(store.clone(), handler())),
    ] {
        let running = harness.start(consumer).await;
        harness.send([message(key, 1)]).await;
        expect_next().await;
        stop(running).await;
    }

    let inbox = Deduplicator::builder(store.clone(), "webhooks").start().await.unwrap();
    let statements = store.statements().await;
    let effect = async |db: &mut S::Connection| Ok(S::run(db, statements.append(&event("sql"))?).await);
    assert_eq!(inbox.once("1", effect).await.unwrap(), Some(1));
    expect_next().await;
    relay.until(async {}).await.unwrap();
}

async fn poll_claims_what_a_claim_would<S: ProducerStore>(database: &Database<S>) {
    let store = &database.store;
    let outbox = store.new_outbox();
    let orders = Orders::default();
    let token = Token::new("relay", 1);
    let poll = async |change: &dyn Fn(&mut ClaimRequest<'_>), places: Destinations<'_>| {
        let mut wanted = ClaimRequest::new(10, &orders);
        wanted.is_poll = true;
        wanted.destinations = places;
        change(&mut wanted);
        let claimed = outbox.claim(&token, HOUR, &wanted).await.unwrap();
        let unsent = Vec::from_iter(claimed.iter().map(|event| Unsent::behind(&event.id)));
        outbox.put_back(&token, &unsent).await.unwrap();
        Vec::from_iter(claimed.into_iter().map(|event| event.id))
    };
    let all = Destinations::Except(&[]);
    let name = "o'{events}\\é";
    let destination = Destination::new(name).with_routing_key("Paid");
    assert!(poll(&|_| {}, all).await.is_empty());
    store.append(&[Event::new(destination.clone(), Message::new("{}").with_id("1")).unwrap()]).await;

    let own = [[Place::Named(name.to_owned())], [Place::One(destination)]];
    for places in &own {
        assert_eq!(poll(&|_| {}, Destinations::Only(places)).await, ["1"]);
        assert!(poll(&|_| {}, Destinations::Except(places)).await.is_empty());
    }
    let others =
        [Place::Named(name.to_uppercase()), Place::One(Destination::new(name).with_routing_key("paid"))];
    assert_eq!(poll(&|_| {}, Destinations::Except(&others)).await, ["1"]);
    assert_eq!(poll(&|wanted| wanted.refused = Some(false), all).await, ["1"]);
    assert_eq!(poll(&|wanted| wanted.newer_than = Some(HOUR), all).await, ["1"]);

    let wanted = ClaimRequest::new(10, &orders);
    assert_eq!(outbox.claim(&token, Duration::ZERO, &wanted).await.unwrap().len(), 1);
    assert_eq!(poll(&|_| {}, all).await, ["1"], "its lease has expired");
    outbox.claim(&token, HOUR, &wanted).await.unwrap();
    outbox
        .put_back(&token, &[Unsent::new("1", Verdict::Refused { after: Duration::ZERO }, "full")])
        .await
        .unwrap();
    assert_eq!(poll(&|wanted| wanted.refused = Some(true), all).await, ["1"]);

    let mut tx = store.transaction().await;
    outbox.schedule_after(&mut tx, &event("2").with_aggregate_id("order-2").unwrap(), HOUR).await.unwrap();
    tx.commit().await.unwrap();
    store.advance_schedule(2 * HOUR).await;
    eventually(async || poll(&|wanted| wanted.refused = Some(false), all).await, vec!["2".to_owned()]).await;
}
