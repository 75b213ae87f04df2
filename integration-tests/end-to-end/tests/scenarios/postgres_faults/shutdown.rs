//! Shutdown while the consumer waits for the database.

use std::collections::BTreeMap;

use aftercommit_conformance::driver::bare;
use aftercommit_core::{Broker, Destination, Message, Outgoing, Subscription};
use aftercommit_end_to_end::database::Database;
use aftercommit_end_to_end::node;
use aftercommit_inbox::Consumer;
use aftercommit_memory::MemoryBroker;
use aftercommit_sql::PgInbox;

use super::fixture::inserting_handler;

/// The first message waits for another session's claim and is released at shutdown. The next message with its key is
/// unclaimed but must not be applied first.
#[tokio::test]
async fn message_released_at_shutdown_is_not_overtaken() {
    let db = Database::create(&node::shared_postgres().await.url(), "stopped").await;
    let (broker, subscription) =
        (MemoryBroker::new(), Subscription::new("stopped", "orders").unwrap().failures_at_broker());
    broker.declare(&subscription).await.unwrap();
    let publisher = broker.publisher().await.unwrap();
    for id in ["first", "second"] {
        let message = Message::new("").with_id(id).with_key("key");
        let to = Destination::new("").with_routing_key("orders");
        publisher.publish(Outgoing::new(to, message)).await.unwrap();
    }
    // Makes both redeliveries, so that each gets its own transaction.
    let mut source = broker.source(&subscription).await.unwrap();
    drop(source.recv(2).await.unwrap());
    source.close().await.unwrap();

    let mut other = db.connect().await;
    let claim = "BEGIN; INSERT INTO inbox_messages (consumer_name, message_id) VALUES ('stopped', 'first')";
    sqlx::raw_sql(claim).execute(&mut other).await.unwrap();
    let consumer =
        bare(Consumer::new(PgInbox::with_options(db.pool(3), db.options()), inserting_handler())).lanes(1);
    let running = consumer.start(std::sync::Arc::new(broker), subscription).await.unwrap();
    db.until_blocked("the consumer waits for the claim").await;
    running.until(async {}).await.unwrap();
    assert_eq!(db.effects().await, BTreeMap::new());
}
