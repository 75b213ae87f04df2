use std::sync::Arc;
use std::time::Duration;

use aftercommit_conformance::driver::bare;
use aftercommit_core::Message;
use aftercommit_end_to_end::database::effect;
use aftercommit_end_to_end::node;
use aftercommit_end_to_end::queue::Queue;
use aftercommit_end_to_end::until::{TIMEOUT, until_eq, until_true};
use aftercommit_inbox::{Consumer, Handled, handler_fn};
use aftercommit_sql::PgInbox;
use sqlx::postgres::PgConnection;

use super::fixture::{database, event, tear_down, test_relay};

/// A memory alarm blocks publishing while 500 events are pending and handlers append more, all on five connections.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn blocked_publishing_holds_no_transaction() {
    let (node, db) = (node::rabbitmq("").await, database("alarm").await);
    let queue = Queue::on(&node.amqp_url(), "orders", "orders").await;
    let orders: Vec<_> = (0..50).map(|number| format!("order-{number:02}")).collect();
    queue.publish(&orders).await;
    node.call(|node| node.ctl(&["set_vm_memory_high_watermark", "0"])).await;

    let pool = db.pool(5);
    let inbox = PgInbox::with_options(pool.clone(), db.options());
    let (outbox, to) = (inbox.outbox(), queue.destination());
    let handler = handler_fn(move |db: &mut PgConnection, message: &Message| {
        let (outbox, to) = (outbox.clone(), to.clone());
        Box::pin(async move {
            let id = String::from_utf8_lossy(message.id.as_deref().unwrap_or_default()).into_owned();
            effect(db, &id, "").await?;
            if id.starts_with("order") {
                outbox.append(db, &[event(&to, &format!("shipped-{id}"))]).await?;
            }
            Ok(Handled::Applied)
        })
    });
    let waiting: Vec<_> = (0..500).map(|number| format!("evt-{number:03}")).collect();
    db.append(&waiting.iter().map(|id| event(&queue.destination(), id)).collect::<Vec<_>>()).await;
    let relay = test_relay(inbox.outbox()).lanes(1).publish_within(Duration::from_secs(2));
    let relay = relay.start(Arc::clone(&queue.broker)).await.unwrap();
    let consumer = bare(Consumer::new(inbox, handler)).lanes(1);
    let consumer = consumer.start(Arc::clone(&queue.broker), queue.subscription.clone()).await.unwrap();

    let is_down = || relay.signals().iter().any(|signal| signal.part() == "broker" && !signal.is_up());
    until_true("the relay reports the broker as down", TIMEOUT, is_down).await;
    let handled = "SELECT count(*) FROM effects WHERE message_id LIKE 'order-%'";
    until_eq("handlers keep running", TIMEOUT, || db.number(handled), 50).await;
    db.assert_no_idle_transaction().await;
    drop(pool.acquire().await.expect("a connection for the application"));

    node.call(|node| node.ctl(&["set_vm_memory_high_watermark", "0.6"])).await;
    db.wait_for_events(550, "status = 'published' AND attempts = 0").await;
    let shipped = orders.iter().map(|id| format!("shipped-{id}"));
    let all: Vec<_> = shipped.chain(waiting).chain(orders.iter().cloned()).collect();
    db.expect_one_effect_each(&all, TIMEOUT).await;
    consumer.until(async {}).await.unwrap();
    tear_down([relay], &db).await;
}
