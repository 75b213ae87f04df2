//! What a start reports or refuses after a change of its deployment.
//!
//! All tests of the process share one log, so each has consumer names of its own.

use std::sync::Arc;

use aftercommit::sql::SqliteInbox;
use aftercommit::sql::sqlx::{self, SqliteConnection};
use aftercommit::{
    Broker as _, Consumer, Destination, EventType, IdPolicy, Message, Outgoing, Router, Service, Subscription,
};
use test_support::logs;

use crate::fixture::{
    APPLIED, Fixture, STORED, eventually, handler, orders, refusal, start_and_stop, while_running,
};

async fn fixture() -> Fixture {
    logs::capture();
    Fixture::new().await
}

fn service(it: &Fixture, subscription: Subscription) -> Service<SqliteInbox> {
    it.service().consumer(subscription, handler()).relay()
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
async fn new_name_on_a_used_topic_is_refused_until_it_is_confirmed() {
    let it = fixture().await;
    start_and_stop(service(&it, orders("first"))).await;
    for _ in 0..2 {
        let error = refusal(service(&it, orders("second"))).await;
        assert!(
            error.contains(r#"renamed_from to "first", and otherwise set confirm_new_consumer"#),
            "{error}"
        );
    }
    assert!(it.broker.depth("orders.second").is_none());
    start_and_stop(service(&it, orders("second").confirm_new_consumer())).await;
    start_and_stop(service(&it, orders("second"))).await;
    start_and_stop(service(&it, orders("first"))).await;
    start_and_stop(service(&it, Subscription::topic("third", "payments").unwrap())).await;
}

#[tokio::test]
async fn rename_is_refused_although_the_program_still_confirms_its_first_name() {
    let it = fixture().await;
    let confirmed = |subscription: Subscription| {
        it.service().consumer(subscription.confirm_new_consumer(), Router::new().on_type("placed", handler()))
    };
    start_and_stop(confirmed(orders("charges"))).await;
    let error = refusal(confirmed(orders("invoices"))).await;
    assert!(error.contains(r#"otherwise set distinct_from to "charges""#), "{error}");
    start_and_stop(service(&it, orders("unlike").confirm_new_consumer())).await;
    start_and_stop(confirmed(orders("invoices").distinct_from("charges"))).await;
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
    while_running(service(&it, orders("late").confirm_new_consumer()), async {
        it.append("a1").await;
        it.wait_for_rows(APPLIED, &["late a1"]).await;
    })
    .await;
    // As release 0.4.0 recorded a new name without a confirmation.
    let unconfirmed = "UPDATE inbox_deployments SET settings = json_set(settings, '$.possible_originals', json_array('early')) \
        WHERE consumer_name = 'late'";
    sqlx::query(unconfirmed).execute(it.store.pool()).await.unwrap();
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
async fn stated_change_of_the_order_or_the_failure_storage_warns_once() {
    type Deploy = fn(&Fixture, Subscription) -> Service<SqliteInbox>;
    let unordered: Deploy = |it, own| service(it, own.unordered());
    let changes: [(&str, Deploy, Deploy, &str); 2] = [
        ("unordered", service, unordered, "remove `unordered`"),
        (
            "unstored",
            unordered,
            |it, own| service(it, own).failures_in_database(false),
            "--failures database",
        ),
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
async fn changed_id_rule_is_refused_unless_the_earlier_ids_are_looked_up() {
    let it = fixture().await;
    let by_key = |former: Option<IdPolicy>| {
        let build = |store| {
            let key_of =
                |message: &Message| Some(String::from_utf8_lossy(message.key.as_ref()?).into_owned());
            let consumer = Consumer::new(store, handler()).ids(IdPolicy::from_fn(key_of));
            former.into_iter().fold(consumer, Consumer::former_ids)
        };
        it.service().consumer_with(orders("identified"), build).relay()
    };
    // Until a message is handled, no id can be missed.
    start_and_stop(by_key(None)).await;
    while_running(service(&it, orders("identified")), async {
        it.append("a1").await;
        it.wait_for_rows(APPLIED, &["identified a1"]).await;
    })
    .await;
    let error = refusal(by_key(None)).await;
    assert!(error.contains("by their native ids, and now would by a function"), "{error}");
    start_and_stop(by_key(Some(IdPolicy::default()))).await;
    let error = refusal(by_key(None)).await;
    assert!(error.contains("keep looking that rule up for 168 h more"), "{error}");

    let long_ago = "UPDATE inbox_deployments SET settings = json_set(settings, '$.replaced_ids[1]', 0)";
    sqlx::query(long_ago).execute(it.store.pool()).await.unwrap();
    start_and_stop(by_key(None)).await;
}

#[tokio::test]
async fn renamed_function_is_no_other_service() {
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
async fn second_consumer_of_one_queue_is_refused_even_if_it_is_confirmed() {
    let it = fixture().await;
    let on_queue = |consumer, queue| Subscription::new(consumer, queue).unwrap().confirm_new_consumer();
    for (consumer, queue) in [("owner", "jobs"), ("neighbour", "mail")] {
        start_and_stop(service(&it, on_queue(consumer, queue))).await;
    }
    let error = refusal(service(&it, on_queue("copy", "jobs"))).await;
    assert!(error.contains("copy and owner would read the queue jobs"), "{error}");
    start_and_stop(service(&it, on_queue("owner", "jobs"))).await;
}

#[tokio::test]
async fn new_database_needs_no_confirmation_while_no_instance_of_another_runs() {
    let it = fixture().await;
    start_and_stop(service(&it, orders("moved"))).await;
    publish(&it, "a1").await;
    let mut other = fixture().await;
    other.broker = it.broker.clone();
    while_running(service(&other, orders("moved")), other.wait_for_rows(APPLIED, &["moved a1"])).await;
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
