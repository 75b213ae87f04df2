//! A deployment that ignores other types leaves those alone that another deployment handles.

use aftercommit::sql::SqliteInbox;
use aftercommit::{EventType, Router, Service, Subscription};

use crate::fixture::{Fixture, STORED, handler, orders, start_and_stop, while_running};

const IN_ORDER: &str = "SELECT message_id FROM inbox_messages ORDER BY processed_at";

#[derive(serde::Deserialize)]
struct Refunded;

impl EventType for Refunded {
    const TOPIC: &str = "orders";
    const TYPE: &str = "refunded";
}

fn old_router() -> Router<SqliteInbox> {
    Router::new().on_type("placed", handler()).ignore_others()
}

fn old(it: &Fixture, subscription: &Subscription) -> Service<SqliteInbox> {
    it.service().consumer(subscription.clone(), old_router()).relay()
}

fn new(it: &Fixture, subscription: &Subscription) -> Service<SqliteInbox> {
    it.service().consumer(subscription.clone(), old_router().on_type("refunded", handler())).relay()
}

#[tokio::test]
async fn type_that_a_running_instance_handles_blocks_its_key_only_until_a_rollback() {
    let it = Fixture::new().await;
    let shop = orders("shop");
    while_running(old(&it, &shop), async {
        // The old instance has the queue, and the new one cannot run its dead letters while it is paused.
        let consumer =
            aftercommit::Consumer::new(it.store.clone(), old_router().on_type("refunded", handler()));
        let running = consumer.start(std::sync::Arc::new(it.broker.connect()), shop.clone()).await.unwrap();
        running.pause();
        for (event_type, id) in [("refunded", "a1"), ("placed", "a2"), ("viewed", "b1")] {
            it.append_typed(event_type, id).await;
        }
        it.wait_for_rows(STORED, &["shop a1 dead", "shop a2 waiting"]).await;
        running.until(async {}).await.unwrap();
        it.wait_for_rows(IN_ORDER, &["b1", "a2"]).await;
        it.wait_for_rows(STORED, &["shop a1 dead"]).await;
    })
    .await;
    while_running(new(&it, &shop), it.wait_for_rows(IN_ORDER, &["b1", "a2", "a1"])).await;
}

#[tokio::test]
async fn messages_of_a_withdrawn_route_block_no_key_and_run_first_when_it_returns() {
    let run = async |shop: Subscription| {
        let it = Fixture::new().await;
        start_and_stop(new(&it, &shop)).await;
        while_running(old(&it, &shop), async {
            for (event_type, id) in [("refunded", "a1"), ("placed", "a2"), ("refunded", "a3")] {
                it.append_typed(event_type, id).await;
            }
            it.wait_for_rows(IN_ORDER, &["a2"]).await;
            it.wait_for_rows(STORED, &["shop a1 dead", "shop a3 dead"]).await;
        })
        .await;
        let expected: &[_] =
            if shop.requires_order { &["a2", "a1", "a3", "a4"] } else { &["a2", "a1", "a3"] };
        if shop.requires_order {
            it.append_typed("refunded", "a4").await;
        }
        while_running(new(&it, &shop), it.wait_for_rows(IN_ORDER, expected)).await;
    };
    tokio::join!(run(orders("shop")), run(orders("shop").unordered()));
}

#[tokio::test]
async fn type_that_is_ignored_by_name_is_ignored_again_but_its_stored_messages_stay() {
    let it = Fixture::new().await;
    let shop = orders("shop");
    start_and_stop(new(&it, &shop)).await;
    it.append_typed("refunded", "a1").await;
    while_running(old(&it, &shop), it.wait_for_rows(STORED, &["shop a1 dead"])).await;
    it.append_typed("refunded", "a2").await;
    let ignoring = it.service().consumer(shop.clone(), old_router().ignore::<Refunded>()).relay();
    while_running(ignoring, it.wait_for_rows(IN_ORDER, &["a2"])).await;
    it.append_typed("refunded", "a3").await;
    while_running(old(&it, &shop), it.wait_for_rows(IN_ORDER, &["a2", "a3"])).await;
    it.wait_for_rows(STORED, &["shop a1 dead"]).await;
}
