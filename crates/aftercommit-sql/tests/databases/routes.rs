//! Required consumers whose route is missing for a while, and events that need no subscriber.

use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use aftercommit_conformance::driver::bare;
use aftercommit_core::{Broker as _, Destination, Message, Subscription};
use aftercommit_inbox::Consumer;
use aftercommit_inbox::driver::deployment::declare;
use aftercommit_memory::{MemoryBroker, Settings, Time};
use aftercommit_outbox::admin::{Batch, OutboxFilter, Status};
use aftercommit_outbox::driver::{ClaimRequest, Token};
use aftercommit_outbox::{Event, Orders, OutboxAdmin as _, OutboxStore as _, Relay, Running};

use crate::database::{Database, HOUR};
use crate::harness::{self, Recorder, eventually};
use crate::producer_store::{ProducerStore, claim};

on_each_database!(
    missed_events_are_republished_in_order_after_a_restart,
    route_that_is_missing_at_startup_is_repaired_from_the_last_good_check,
    pause_ends_before_the_next_regular_check,
    missed_events_are_not_pruned_until_republished,
    consumer_that_declares_its_deleted_queue_leaves_a_gap_for_the_relay,
    revoked_claim_keeps_its_lease_but_marks_nothing,
    good_check_does_not_close_a_gap_that_it_has_not_seen,
    pending_events_are_discarded_only_on_request,
);

const SOON: Duration = Duration::from_millis(20);
const AGGREGATES: usize = 50;

/// An exchange with the queue of a required consumer and another one, so that every publish is confirmed.
struct Shop<'a, S> {
    store: &'a S,
    broker: MemoryBroker,
}

fn subscription(name: &str) -> Subscription {
    Subscription::new(name, name).unwrap().with_binding("orders", "created").unordered()
}

impl<'a, S: ProducerStore> Shop<'a, S> {
    async fn open(database: &'a Database<S>) -> Self {
        let settings = Settings { time: Time::Real, ..Settings::default() };
        let shop = Self { store: &database.store, broker: MemoryBroker::with_settings(settings) };
        shop.broker.declare(&subscription("other")).await.unwrap();
        shop.bind().await;
        shop
    }

    async fn bind(&self) {
        self.broker.declare(&subscription("required")).await.unwrap();
    }

    fn unbind(&self) {
        self.broker.unbind("orders", "required");
    }

    fn relay(&self) -> Relay<S::Outbox> {
        Relay::new(self.store.new_outbox()).poll_every(SOON)
    }

    fn checking_every(&self, time: Duration) -> Relay<S::Outbox> {
        self.relay()
            .require_route(subscription("other"))
            .require_route(subscription("required"))
            .check_every(time)
    }

    async fn start(&self, relay: Relay<S::Outbox>) -> Running {
        relay.start(Arc::new(self.broker.connect())).await.unwrap()
    }

    async fn write(&self, numbers: Range<usize>) {
        self.store.append(&Vec::from_iter(numbers.map(|number| event(number, "orders", "created")))).await;
    }

    async fn until_published(&self) {
        eventually(async || self.store.new_outbox().backlog().await.unwrap().pending, 0).await;
    }

    /// Publishes events as a relay does that has not yet noticed a missing route.
    async fn publish_unchecked(&self, numbers: Range<usize>) {
        let relay = self.start(self.relay()).await;
        self.write(numbers).await;
        self.until_published().await;
        stop(relay).await;
    }

    async fn count(&self, status: Status) -> u64 {
        let mut filter = OutboxFilter::default();
        filter.status = Some(status);
        self.store.new_outbox().stats(&filter).await.unwrap().iter().map(|group| group.events).sum()
    }

    /// The number of events that retiring this consumer would report as missed.
    async fn missed_by(&self, name: &str) -> u64 {
        let control = self.store.consumer_control();
        let missed = control.missed_events(&subscription(name).consumer, name).await.unwrap();
        missed.iter().map(|it| it.events).sum()
    }

    /// Checks that the required consumer gets these events first, each aggregate's in order. Later copies are ignored.
    async fn expect(&self, numbers: Range<usize>) {
        let mut source =
            self.broker.source(&subscription("required").with_prefetch(u16::MAX).unwrap()).await.unwrap();
        let (mut held, mut received) = (Vec::new(), Vec::<usize>::new());
        while received.len() < numbers.len() {
            let batch = tokio::time::timeout(Duration::from_secs(40), source.recv(1000)).await;
            for delivery in batch.unwrap_or_else(|_| panic!("received only {received:?}")).unwrap() {
                let number =
                    std::str::from_utf8(delivery.message.id.as_deref().unwrap()).unwrap().parse().unwrap();
                if !received.contains(&number) {
                    received.push(number);
                }
                held.push(delivery);
            }
        }
        let mut expected = Vec::from_iter(numbers);
        for numbers in [&mut received, &mut expected] {
            numbers.sort_by_key(|number| number % AGGREGATES);
        }
        assert_eq!(received, expected);
    }
}

fn event(number: usize, exchange: &str, key: &str) -> Event {
    let mut message = Message::new("{}").with_id(number.to_string()).with_type(key);
    message.aggregate_id = Some(format!("order-{}", number % AGGREGATES));
    let event = Event::new(Destination::new(exchange).with_routing_key(key), message).unwrap();
    event.with_sequence((number / AGGREGATES + 1).try_into().unwrap()).unwrap()
}

async fn stop(relay: Running) {
    relay.until(async {}).await.unwrap();
}

async fn until_paused(relay: &Running) {
    let is_paused =
        async || relay.health().not_ready().iter().any(|reason| reason.starts_with("routes: required: "));
    eventually(is_paused, true).await;
}

/// The gap exceeds one batch, and only the check at shutdown sees it.
async fn missed_events_are_republished_in_order_after_a_restart<S: ProducerStore>(database: &Database<S>) {
    let shop = Shop::open(database).await;
    let relay = shop.start(shop.checking_every(HOUR)).await;
    shop.unbind();
    shop.write(0..1100).await;
    shop.until_published().await;
    stop(relay).await;
    shop.write(1100..1200).await;
    shop.bind().await;
    let relay = shop.start(shop.checking_every(HOUR)).await;
    shop.expect(0..1200).await;
    stop(relay).await;
}

/// As after a crash of the relay before its next check.
async fn route_that_is_missing_at_startup_is_repaired_from_the_last_good_check<S: ProducerStore>(
    database: &Database<S>,
) {
    let shop = Shop::open(database).await;
    shop.unbind();
    shop.publish_unchecked(0..10).await;
    // SQLite's clock has milliseconds, so these could share the time of the check.
    let earlier = S::shifted("published_at", -1);
    shop.store.execute(&format!("UPDATE {{s}}.outbox_events SET published_at = {earlier}")).await;
    shop.bind().await;
    stop(shop.start(shop.checking_every(HOUR)).await).await;
    shop.unbind();
    shop.publish_unchecked(10..110).await;
    let relays = [shop.start(shop.checking_every(SOON)).await, shop.start(shop.checking_every(SOON)).await];
    shop.write(110..160).await;
    shop.bind().await;
    shop.expect(10..160).await;
    for relay in relays {
        eventually(async || relay.health().not_ready(), vec![]).await;
        stop(relay).await;
    }
}

async fn pause_ends_before_the_next_regular_check<S: ProducerStore>(database: &Database<S>) {
    let shop = Shop::open(database).await;
    shop.unbind();
    let relay = shop.start(shop.checking_every(HOUR)).await;
    until_paused(&relay).await;
    shop.write(0..10).await;
    shop.bind().await;
    shop.expect(0..10).await;
    stop(relay).await;
}

async fn missed_events_are_not_pruned_until_republished<S: ProducerStore>(database: &Database<S>) {
    let shop = Shop::open(database).await;
    let relay = shop.start(shop.checking_every(SOON).keep_published(Some(Duration::from_millis(1)))).await;
    shop.unbind();
    until_paused(&relay).await;
    shop.publish_unchecked(0..60).await;
    // Once this event is gone, the relay has pruned after the others were published.
    let old = "INSERT INTO {s}.outbox_events (destination, status, published_at) VALUES ('orders', 'published', {time})";
    shop.store.execute(&old.replace("{time}", &S::time("2020-01-01"))).await;
    eventually(async || shop.count(Status::Published).await, 60).await;
    assert_eq!([shop.missed_by("required").await, shop.missed_by("other").await], [60, 0]);
    shop.bind().await;
    shop.expect(0..60).await;
    shop.until_published().await;
    eventually(async || shop.count(Status::Published).await, 0).await;
    stop(relay).await;
}

/// No check of a relay sees the queue missing.
async fn consumer_that_declares_its_deleted_queue_leaves_a_gap_for_the_relay<S: ProducerStore>(
    database: &Database<S>,
) {
    let shop = Shop::open(database).await;
    let consumer = bare(Consumer::new(database.sandbox.store(4).await.unwrap(), Recorder::default()));
    harness::stop(consumer.start(Arc::new(shop.broker.connect()), subscription("required")).await.unwrap())
        .await;
    stop(shop.start(shop.checking_every(HOUR)).await).await;
    shop.broker.delete_queue("required");
    shop.publish_unchecked(0..60).await;
    declare(shop.store, &shop.broker, &subscription("required")).await.unwrap();
    let relay = shop.start(shop.checking_every(HOUR)).await;
    shop.expect(0..60).await;
    stop(relay).await;
}

async fn revoked_claim_keeps_its_lease_but_marks_nothing<S: ProducerStore>(database: &Database<S>) {
    let (shop, outbox, token) = (Shop::open(database).await, database.store.new_outbox(), Token::new("a", 1));
    shop.write(0..2).await;
    assert_eq!(outbox.claim(&token, HOUR, &ClaimRequest::new(1, &Orders::default())).await.unwrap().len(), 1);
    outbox.revoke_claims(Duration::ZERO).await.unwrap();
    assert_eq!(outbox.complete(&token, &["0"]).await.unwrap(), 0);
    assert_eq!(claim(&outbox, 10).await, ["1"]);
    let earlier = S::shifted("locked_until", -7200);
    shop.store
        .execute(&format!("UPDATE {{s}}.outbox_events SET locked_until = {earlier} WHERE event_id = '0'"))
        .await;
    assert_eq!(claim(&outbox, 10).await, ["0"]);
}

async fn good_check_does_not_close_a_gap_that_it_has_not_seen<S: ProducerStore>(database: &Database<S>) {
    let routes = database.store.new_outbox();
    let route = subscription("required");
    let start = routes.now().await.unwrap().replace_nanosecond(0).unwrap();
    let read =
        async || routes.route(&route).await.unwrap().map(|it| (it.verified_at, it.is_missing, it.version));
    assert_eq!(read().await, None);
    routes.record_verified(&route, start + HOUR, None).await.unwrap();
    // This relay's last good check is older than the recorded one.
    routes.record_missing(&route, Some(start)).await.unwrap();
    routes.record_missing(&route, Some(start + HOUR)).await.unwrap();
    for stale in [None, Some(0), Some(1)] {
        routes.record_verified(&route, start + 2 * HOUR, stale).await.unwrap();
        assert_eq!(read().await, Some((start, true, 2)));
    }
    routes.record_verified(&route, start + 2 * HOUR, Some(2)).await.unwrap();
    assert_eq!(read().await, Some((start + 2 * HOUR, false, 2)));
}

async fn pending_events_are_discarded_only_on_request<S: ProducerStore>(database: &Database<S>) {
    let (shop, outbox) = (Shop::open(database).await, database.store.new_outbox());
    shop.store
        .append(
            &[(0, "noted"), (1, "noted"), (2, "noted"), (3, "paid")].map(|(n, key)| event(n, "orders", key)),
        )
        .await;
    assert_eq!(claim(&outbox, 1).await, ["0"]);
    shop.store.execute("UPDATE {s}.outbox_events SET status = 'failed' WHERE event_id = '1'").await;
    let mut batch = Batch::new(OutboxFilter::default(), 10);
    batch.filter.event_type = Some("noted".to_owned());
    let ids = |entries: Vec<aftercommit_outbox::admin::OutboxEntry>| {
        Vec::from_iter(entries.into_iter().map(|it| it.id))
    };
    assert_eq!(ids(outbox.discard_pending(&Batch { dry_run: true, ..batch.clone() }).await.unwrap()), ["2"]);
    assert_eq!(ids(outbox.discard_pending(&batch).await.unwrap()), ["2"]);
    assert_eq!(ids(outbox.list(&OutboxFilter::default(), 10).await.unwrap()), ["1", "0", "3"]);
}

#[tokio::test]
async fn only_declared_events_may_be_unroutable() {
    let database = Database::sqlite().await;
    let shop = Shop::open(&database).await;
    shop.broker.make_exchange("audit");
    shop.store
        .append(&[
            event(0, "orders", "noted"),
            event(AGGREGATES, "orders", "created"),
            event(1, "audit", "anything"),
            event(2, "orders", "misspelled"),
            event(3, "missing", "noted"),
        ])
        .await;
    let relay =
        shop.start(shop.relay().attempts(1).allow_unroutable("audit").allow_unroutable_type("noted")).await;
    shop.until_published().await;
    stop(relay).await;
    shop.expect(AGGREGATES..AGGREGATES + 1).await;
    let failed = database.store.outbox().list(&OutboxFilter::default(), 10).await.unwrap();
    let names_option = |error: &String| error.contains("--allow-unroutable");
    let failed =
        Vec::from_iter(failed.iter().map(|it| (&*it.id, it.last_error.as_ref().is_some_and(names_option))));
    assert_eq!(failed, [("2", true), ("3", false)]);
    database.remove().await;
}
