//! What a start reports or refuses after a change of its deployment.
//!
//! All tests of the process share one log, so each has consumer names of its own.

use std::sync::Arc;

use aftercommit::core::driver::chain;
use aftercommit::sql::SqliteInbox;
use aftercommit::sql::sqlx::{self, SqliteConnection};
use aftercommit::{
    Broker as _, Consumer, Destination, EventType, Handled, IdPolicy, Message, Outgoing, Router, Service,
    Subscription, raw_fn,
};
use test_support::logs;

use crate::fixture::{APPLIED, Fixture, STORED, eventually, handler, orders, while_running};

const NEW_NAME: &str = "set renamed_from to its original name";

async fn fixture() -> Fixture {
    logs::capture();
    Fixture::new().await
}

fn service(it: &Fixture, subscription: Subscription) -> Service<SqliteInbox> {
    it.service().consumer(subscription, handler()).relay()
}

async fn start_and_stop(service: Service<SqliteInbox>) {
    while_running(service, async {}).await;
}

async fn refusal(service: Service<SqliteInbox>) -> String {
    let error = service.run().await.unwrap_err();
    assert!(!error.is_retryable(), "{error:?}");
    chain(&error)
}

fn warnings(consumer: &str, text: &str) -> usize {
    logs::count(&["WARN", &format!(" {consumer} "), text])
}

async fn publish(it: &Fixture, id: &'static str) {
    let outgoing = Outgoing::new(Destination::new("orders"), Message::new("").with_id(id));
    it.broker.publisher().await.unwrap().publish(outgoing).await.unwrap();
}

async fn until_drained(it: &Fixture, queue: &str) {
    let depth = async || it.broker.depth(queue).map(|depth| depth.ready + depth.unsettled);
    eventually(depth, Some(0)).await;
}

#[tokio::test]
async fn new_name_on_a_used_topic_warns_at_each_start_until_it_is_confirmed() {
    let it = fixture().await;
    start_and_stop(service(&it, orders("first"))).await;
    for expected in [1, 2] {
        start_and_stop(service(&it, orders("second"))).await;
        assert_eq!(
            logs::count(&["WARN", "second is a new", "first has", NEW_NAME, "confirm_new_consumer"]),
            expected
        );
    }
    start_and_stop(service(&it, orders("second").confirm_new_consumer())).await;
    start_and_stop(service(&it, orders("second"))).await;
    start_and_stop(service(&it, orders("first"))).await;
    start_and_stop(service(&it, Subscription::topic("third", "payments").unwrap())).await;
    assert_eq!(["first", "second", "third"].map(|name| warnings(&format!("{name} is"), NEW_NAME)), [0, 2, 0]);
}

#[tokio::test]
async fn consumer_added_to_a_service_is_no_rename_and_is_told_about_its_history() {
    let it = fixture().await;
    start_and_stop(service(&it, orders("kept"))).await;
    for _ in 0..2 {
        start_and_stop(service(&it, orders("kept")).consumer(orders("added"), handler())).await;
    }
    assert_eq!(warnings("added", ""), 0);
    assert_eq!(logs::count(&["added is new on orders.added, a queue without history"]), 1);
}

#[tokio::test]
async fn renamed_consumer_keeps_its_queue_inbox_and_failures_and_can_be_rolled_back() {
    let it = fixture().await;
    let renamed = || orders("dispatch").renamed_from("shipping").unwrap().ordered();
    while_running(service(&it, orders("shipping").ordered()), async {
        it.append("a1").await;
        it.append("b-poison").await;
        it.wait_for_rows(STORED, &["shipping b-poison dead"]).await;
    })
    .await;
    for id in ["a1", "c1"] {
        publish(&it, id).await;
    }
    while_running(service(&it, renamed()), async {
        it.append("b2").await;
        it.wait_for_rows(STORED, &["shipping b-poison dead", "shipping b2 waiting"]).await;
        while_running(service(&it, orders("shipping").ordered()), it.append("d1")).await;
        it.wait_for_rows(APPLIED, &["shipping a1", "shipping c1", "shipping d1"]).await;
    })
    .await;
    assert_eq!(warnings("dispatch", ""), 0);

    let error = refusal(service(&it, orders("dispatch").ordered())).await;
    assert!(error.contains("dispatch was renamed from shipping"), "{error}");
    assert!(it.broker.depth("orders.dispatch").is_none());
}

#[tokio::test]
async fn rename_to_the_name_of_another_consumer_is_refused() {
    let it = fixture().await;
    start_and_stop(service(&it, orders("stock")).consumer(orders("mail"), handler())).await;
    let error = refusal(service(&it, orders("mail").renamed_from("stock").unwrap())).await;
    assert!(error.contains("stock cannot be renamed to mail"), "{error}");
}

#[tokio::test]
async fn rename_that_is_declared_late_repeats_nothing_that_the_new_name_has_handled() {
    let it = fixture().await;
    start_and_stop(service(&it, orders("early"))).await;
    while_running(service(&it, orders("late")), async {
        it.append("a1").await;
        it.wait_for_rows(APPLIED, &["late a1"]).await;
    })
    .await;
    publish(&it, "b-poison").await;
    // The handler fails for this message, so it is dead-lettered unless it is skipped.
    let handled = "INSERT INTO inbox_messages (consumer_name, message_id) VALUES ('late', 'b-poison')";
    sqlx::query(handled).execute(it.store.pool()).await.unwrap();
    publish(&it, "c-poison").await;
    while_running(
        service(&it, orders("late").renamed_from("early").unwrap()),
        until_drained(&it, "orders.early"),
    )
    .await;
    it.wait_for_rows(STORED, &["early c-poison dead"]).await;
    assert_eq!(warnings("late", "has also run with an inbox of its own"), 1);

    publish(&it, "b-poison").await;
    while_running(service(&it, orders("early")), until_drained(&it, "orders.early")).await;
    it.wait_for_rows(STORED, &["early c-poison dead"]).await;
    let obstacle =
        "SELECT consumer_name FROM inbox_deployments WHERE settings LIKE '%run with another inbox%'";
    it.wait_for_rows(obstacle, &["early"]).await;
}

#[tokio::test]
async fn each_change_that_can_lose_double_or_reorder_warns_once() {
    async fn accept(_: &mut SqliteConnection, _: &Message) -> Result<Handled, aftercommit::Failure> {
        Ok(Handled::Applied)
    }
    type Deploy = fn(&Fixture, Subscription) -> Service<SqliteInbox>;
    let routed: Deploy =
        |it, own| it.service().consumer(own, Router::new().on_type("placed", raw_fn(accept)));
    let by_field: Deploy = |it, own| {
        it.service().consumer_with(own, |store| Consumer::new(store, handler()).ids(IdPolicy::json("/id")))
    };
    let unordered: Deploy = |it, own| service(it, own.unordered());
    let changes: [(&str, Deploy, Deploy, &str); 4] = [
        ("unordered", service, unordered, "remove `unordered`"),
        (
            "unstored",
            unordered,
            |it, own| service(it, own).failures_in_database(false),
            "--failures database",
        ),
        ("reidentified", service, by_field, "Consumer::former_ids"),
        ("unrouted", routed, service, "another service uses the same consumer name"),
    ];
    for (name, before, after, advice) in changes {
        let it = fixture().await;
        for (deploy, expected) in [(before, 0), (before, 0), (after, 1), (after, 1)] {
            start_and_stop(deploy(&it, orders(name))).await;
            assert_eq!([warnings(name, advice), warnings(name, "")], [expected; 2], "{name}");
        }
    }
}

#[tokio::test]
async fn renamed_function_is_no_missing_route() {
    #[derive(serde::Deserialize)]
    struct Placed;

    impl EventType for Placed {
        const TOPIC: &str = "orders";
        const TYPE: &str = "placed";
    }
    async fn before(_: &mut SqliteConnection, _: Placed) -> anyhow::Result<()> {
        Ok(())
    }
    async fn after(_: &mut SqliteConnection, _: Placed) -> anyhow::Result<()> {
        Ok(())
    }
    let it = fixture().await;
    for router in [Router::new().event(before), Router::new().event(after)] {
        start_and_stop(it.service().consumer(orders("refactored"), router)).await;
    }
    assert_eq!(warnings("refactored", ""), 0);
}

#[tokio::test]
async fn second_consumer_of_one_queue_warns_even_if_it_is_confirmed() {
    let it = fixture().await;
    let on_queue = |consumer, queue| Subscription::new(consumer, queue).unwrap().confirm_new_consumer();
    for (consumer, queue) in [("owner", "jobs"), ("owner", "jobs"), ("neighbour", "mail"), ("copy", "jobs")] {
        start_and_stop(service(&it, on_queue(consumer, queue))).await;
    }
    assert_eq!(warnings("copy", "reads the queue jobs, which owner has also read"), 1);
    assert_eq!(logs::count(&["WARN", "owner reads"]) + warnings("neighbour", ""), 0);
}

#[tokio::test]
async fn another_source_or_database_warns() {
    let it = fixture().await;
    start_and_stop(service(&it, orders("moved"))).await;
    start_and_stop(service(&it, orders("moved")).topic_prefix("test.")).await;
    assert_eq!(warnings("moved", "now reads test.orders.moved on memory, and has read orders.moved"), 1);
    assert_eq!(warnings("moved", "`Sequenced::per_source` would restart each aggregate"), 1);

    let other = fixture().await;
    let elsewhere = Service::with_broker(other.store.clone(), Arc::new(it.broker.connect()));
    start_and_stop(elsewhere.consumer(orders("moved"), handler()).shutdown_on(std::future::pending())).await;
    assert_eq!(warnings("moved", "this database has no record of that consumer"), 1);
}

#[tokio::test]
async fn environments_with_prefixes_share_a_broker_but_no_message_or_dead_letter() {
    let staging = fixture().await;
    let mut production = fixture().await;
    production.broker = staging.broker.clone();
    let prefixed =
        |it, prefix| service(it, orders("prefixed")).topic_prefix(prefix).failures_in_database(false);
    let both = while_running(prefixed(&production, "live."), async {
        staging.append("a1").await;
        staging.append("b-poison").await;
        production.append("c1").await;
        staging.wait_for_rows(APPLIED, &["prefixed a1"]).await;
        production.wait_for_rows(APPLIED, &["prefixed c1"]).await;
        let dead_letters = async |prefix| {
            let destination = staging.broker.dead_letter(&orders("prefixed").with_topic_prefix(prefix));
            staging.broker.depth(&destination.routing_key).unwrap().ready
        };
        eventually(async || [dead_letters("test.").await, dead_letters("live.").await], [1, 0]).await;
    });
    while_running(prefixed(&staging, "test."), both).await;
    staging.wait_for_rows("SELECT DISTINCT destination FROM outbox_events", &["orders"]).await;
    assert_eq!(warnings("prefixed", ""), 0);
}

#[tokio::test]
async fn binding_beside_the_whole_topic_warns_that_it_filters_nothing() {
    let it = fixture().await;
    start_and_stop(service(&it, orders("filtered").with_binding("orders", "placed"))).await;
    assert_eq!(warnings("filtered", "its binding for placed has no effect"), 1);
}

#[tokio::test]
async fn missing_table_is_refused() {
    let it = fixture().await;
    it.store.migrate().await.unwrap();
    sqlx::query("DROP TABLE inbox_deployments").execute(it.store.pool()).await.unwrap();
    let error = refusal(service(&it, orders("unrecorded"))).await;
    assert!(error.contains("inbox_deployments is missing"), "{error}");
}

#[tokio::test]
async fn service_on_an_outbox_relays() {
    let it = fixture().await;
    it.broker.declare(&orders("relayed")).await.unwrap();
    let relay = Service::with_broker(it.store.outbox(), Arc::new(it.broker.connect())).relay();
    while_running(relay.shutdown_on(std::future::pending()), async {
        it.append("a1").await;
        eventually(async || it.broker.depth("orders.relayed").unwrap().ready, 1).await;
    })
    .await;
}
