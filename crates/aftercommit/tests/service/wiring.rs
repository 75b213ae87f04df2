//! Routes, bindings, sources and relays that would miss or split events.

use std::time::Duration;

use aftercommit::outbox::{Event, Relay};
use aftercommit::sql::SqliteInbox;
use aftercommit::sql::sqlx::SqliteConnection;
use aftercommit::testing::TestService;
use aftercommit::{Broker as _, Destination, EventType, IdPolicy, Message, Router, Service, Subscription};

use crate::fixture::{APPLIED, Fixture, eventually, handler, orders, refusal, start_and_stop, while_running};

const OFTEN: Duration = Duration::from_millis(50);
const EVENTS: &str = "SELECT event_id || ' ' || status FROM outbox_events ORDER BY 1";
const RELAY_CONDITIONS: &str =
    "SELECT 'blocked' FROM outbox_relays WHERE conditions LIKE '%retention_blocked%mail%'";

macro_rules! event {
    ($name:ident, $topic:literal, $type:literal) => {
        #[derive(serde::Deserialize)]
        struct $name;

        impl EventType for $name {
            const TOPIC: &str = $topic;
            const TYPE: &str = $type;
        }
    };
}
event!(Placed, "orders", "order.placed");
event!(Paid, "orders", "order.paid");
event!(Sent, "mails", "mail.sent");

async fn accept<E>(_: &mut SqliteConnection, _: &E) -> anyhow::Result<()> {
    Ok(())
}

fn queue(keys: &[&str]) -> Subscription {
    let queue = Subscription::new("shop", "shop").unwrap();
    keys.iter().fold(queue, |queue, key| queue.with_binding("orders", *key))
}

fn topic(name: &str) -> Subscription {
    Subscription::topic("shop", name).unwrap()
}

fn service(it: &Fixture, subscription: Subscription) -> Service<SqliteInbox> {
    it.service().consumer(subscription, handler())
}

async fn schedule(it: &Fixture) {
    let destination = Destination::new("orders").with_routing_key("order.expired");
    let event = Event::new(destination, Message::new("").with_id("timeout")).unwrap();
    let mut tx = it.store.begin().await.unwrap();
    it.store.outbox().schedule_after(&mut tx, &[event], Duration::from_hours(1)).await.unwrap();
    tx.commit().await.unwrap();
}

#[tokio::test]
async fn route_that_no_subscription_delivers_is_refused_in_a_test_too() {
    let it = Fixture::new().await;
    let placed = || Router::new().event(accept::<Placed>);
    let on = |url: &str| Service::new(it.store.clone(), url);
    for (service, expected) in [
        (on("").consumer(topic("orders"), placed().event(accept::<Sent>)), "whose topic is mails"),
        (
            on("").consumer(orders("audit"), handler()).consumer(topic("mails"), placed()),
            "whose topic is orders",
        ),
        (on("").consumer(queue(&[]).with_event::<Paid>(), placed()), "no binding of shop matches"),
        (
            on("").consumer(queue(&["order.placed"]), placed().on_type("order.paid", handler())),
            "order.paid, but no",
        ),
        (on("kafka://unused").consumer(queue(&["order.placed"]), placed()), "bindings, which kafka lacks"),
        (
            on("postgres://unused").consumer(topic("orders").failures_at_broker(), placed()),
            "cannot store retries",
        ),
        (
            on("amqp://unused")
                .consumer(orders("audit"), handler())
                .consumer(Subscription::new("shop", "orders").unwrap(), placed()),
            "which has no bindings",
        ),
    ] {
        let error = TestService::start(service).await.unwrap_err();
        let error = aftercommit::core::driver::chain(&error);
        assert!(error.contains(expected), "{error}");
    }
    let error = refusal(it.service().consumer(queue(&[]).with_event::<Paid>(), placed())).await;
    assert!(error.contains("no binding of shop matches") && it.broker.depth("shop").is_none(), "{error}");
}

#[tokio::test]
async fn route_is_accepted_if_any_source_may_deliver_it() {
    let both = || Router::new().event(accept::<Placed>).event(accept::<Sent>);
    let placed = || Router::new().event(accept::<Placed>);
    type Build<'a> = &'a dyn Fn(Service<SqliteInbox>) -> Service<SqliteInbox>;
    let builds: [Build<'_>; 5] = [
        &|it| it.consumer(topic("orders"), both()).consumer(topic("mails"), both()).topic_prefix("test."),
        &|it| it.consumer(queue(&["order.*"]), placed()),
        // Its routing keys are no types, an operator binds it, or its producer does not use the type's topic.
        &|it| it.consumer(queue(&["eu.*"]), placed()),
        &|it| it.consumer(queue(&[]), placed()),
        &|it| it.consumer(topic("staging-orders"), placed()),
    ];
    for build in builds {
        let it = Fixture::new().await;
        start_and_stop(build(it.service())).await;
    }
}

#[tokio::test]
async fn dropped_binding_is_removed_once_no_instance_has_it_and_returns_with_a_rollback() {
    let it = Fixture::new().await;
    let wide = || service(&it, queue(&["placed", "viewed"])).relay();
    let narrow = || {
        let build = |store| aftercommit::Consumer::new(store, handler()).check_every(OFTEN);
        it.service().consumer_with(queue(&["placed"]), build).relay()
    };
    let old = wide();
    let old_handle = old.handle();
    let old = tokio::spawn(old.run());
    assert!(old_handle.started().await);
    while_running(narrow(), async {
        it.append_typed("viewed", "a1").await;
        it.wait_for_rows(APPLIED, &["shop a1"]).await;
        old_handle.shut_down();
        old.await.unwrap().unwrap();
        let removed = r#"SELECT source FROM inbox_deployments WHERE settings LIKE '%"dropped_bindings":[]%'"#;
        it.wait_for_rows(removed, &["shop"]).await;
        it.append_typed("viewed", "a2").await;
        it.append_typed("placed", "a3").await;
        it.append_typed("never_bound", "b1").await;
        it.wait_for_rows(APPLIED, &["shop a1", "shop a3"]).await;
        it.wait_for_rows(EVENTS, &["a1 published", "a2 published", "a3 published", "b1 pending"]).await;
    })
    .await;
    while_running(wide(), async {
        it.append_typed("viewed", "a4").await;
        it.wait_for_rows(APPLIED, &["shop a1", "shop a3", "shop a4"]).await;
    })
    .await;
}

#[tokio::test]
async fn replacing_a_topic_or_binding_is_refused_while_it_has_scheduled_events() {
    for (before, after) in [(topic("orders"), topic("sales")), (queue(&["order.*"]), queue(&["sale.*"]))] {
        let it = Fixture::new().await;
        start_and_stop(service(&it, before)).await;
        schedule(&it).await;
        let error = refusal(service(&it, after.clone())).await;
        assert!(
            error.contains("1 pending or scheduled events") && error.contains("confirm_new_source"),
            "{error}"
        );
        start_and_stop(service(&it, after.confirm_new_source())).await;
    }
}

#[tokio::test]
async fn source_with_a_backlog_can_be_dropped_by_a_rollback_but_not_replaced() {
    let it = Fixture::new().await;
    start_and_stop(service(&it, topic("mails"))).await;
    start_and_stop(service(&it, topic("mails")).consumer(topic("orders"), handler())).await;
    it.append("a1").await;
    while_running(service(&it, topic("mails")).relay(), it.wait_for_rows(EVENTS, &["a1 published"])).await;
    let error = refusal(service(&it, topic("sales"))).await;
    assert!(error.contains("instead of orders.shop, which has a backlog of 1 messages"), "{error}");
    assert!(it.broker.depth("sales.shop").is_none());
    while_running(service(&it, topic("orders")), it.wait_for_rows(APPLIED, &["shop a1"])).await;
    start_and_stop(service(&it, topic("sales"))).await;
}

#[tokio::test]
async fn missing_queue_of_a_stopped_consumer_holds_back_pruning_until_it_has_its_events() {
    let it = Fixture::new().await;
    start_and_stop(service(&it, orders("mail")).consumer(orders("stock"), handler())).await;
    let relay =
        |relay: Relay<_>| relay.check_every(10 * OFTEN).keep_published(Some(Duration::from_millis(1)));
    while_running(service(&it, orders("stock")).relay_with(relay), async {
        it.broker.retire(&orders("mail")).await.unwrap();
        it.append("a1").await;
        it.wait_for_rows(RELAY_CONDITIONS, &["blocked"]).await;
        it.append("a2").await;
        it.wait_for_rows(APPLIED, &["stock a1", "stock a2"]).await;
        while_running(service(&it, orders("mail")), async {
            it.append("a3").await;
            let in_order =
                "SELECT message_id FROM inbox_messages WHERE consumer_name = 'mail' ORDER BY processed_at";
            it.wait_for_rows(in_order, &["a1", "a2", "a3"]).await;
        })
        .await;
        it.wait_for_rows(RELAY_CONDITIONS, &[]).await;
    })
    .await;
}

#[tokio::test]
async fn relay_with_another_prefix_is_refused_while_the_first_runs() {
    let it = Fixture::new().await;
    let second = || service(&it, Subscription::topic("mail", "mails").unwrap()).topic_prefix("test.").relay();
    while_running(service(&it, orders("stock")).relay(), async {
        it.wait_for_rows("SELECT 'running' FROM outbox_relays", &["running"]).await;
        let error = refusal(second()).await;
        assert!(error.contains("so each would get only some of the events"), "{error}");
        assert!(it.broker.depth("test.mails.mail").is_none());
    })
    .await;
    start_and_stop(second()).await;
}

#[tokio::test]
async fn later_call_keeps_the_relays_settings() {
    let it = Fixture::new().await;
    let service = it.service().relay_with(|relay| relay.require_route(orders("absent"))).relay();
    let handle = service.handle();
    while_running(
        service,
        eventually(async || handle.not_ready().concat().starts_with("routes: absent"), true),
    )
    .await;
}

#[tokio::test]
async fn later_call_that_would_replace_a_route_or_limit_is_refused() {
    let it = Fixture::new().await;
    let routed = |router: Router<SqliteInbox>| it.service().consumer(topic("orders"), router);
    let two_policies = |store| {
        let consumer = aftercommit::Consumer::new(store, handler());
        consumer.former_ids(IdPolicy::json("/a")).former_ids(IdPolicy::json("/b"))
    };
    let limited = it.service().relay_with(|relay| relay.only_destinations(["orders"]));
    for (service, expected) in [
        (routed(Router::new().event(accept::<Placed>).ignore::<Placed>()), "ignore would replace"),
        (
            routed(Router::new().ignore::<Placed>().event(accept::<Placed>)),
            "would replace ignore for order.placed",
        ),
        (routed(Router::new().ignore_others().fallback(handler())), "would replace ignore_others"),
        (it.service().consumer_with(topic("orders"), two_policies), "it is called twice"),
        (limited.relay_with(|relay| relay.except_destinations(["mails"])), "name all destinations in one"),
        (
            it.service().topic_prefix("a.").relay_with(|relay| relay.topic_prefix("b.")),
            "set only Service::topic_prefix",
        ),
    ] {
        let error = refusal(service).await;
        assert!(error.contains(expected), "{error}");
    }
}
