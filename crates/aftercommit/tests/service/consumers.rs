//! Consumers that are started without a service.

use std::sync::Arc;
use std::time::Duration;

use aftercommit::sql::sqlx::SqliteConnection;
use aftercommit::sql::{SqliteInbox, SqliteInboxOptions};
use aftercommit::{
    Broker as _, Consumer, Destination, Handled, Message, Outgoing, RetryPolicy, Subscription, handler_fn,
};

use crate::fixture::{APPLIED, Fixture, STORED, handler, orders};

async fn with_keyless_messages(subscriptions: &[Subscription], ids: &[&'static str]) -> Fixture {
    let it = Fixture::new().await;
    it.store.migrate().await.unwrap();
    for subscription in subscriptions {
        it.broker.declare(subscription).await.unwrap();
    }
    let publisher = it.broker.publisher().await.unwrap();
    for &id in ids {
        let message = Message::new("").with_id(id);
        publisher.publish(Outgoing::new(Destination::new("orders"), message)).await.unwrap();
    }
    it
}

#[tokio::test]
async fn ordered_subscription_does_not_order_the_keyless_messages_of_another() {
    let blocking = RetryPolicy::default().blocking_dead_letters();
    let both = [orders("mail").with_retry(blocking), orders("stock").ordered()];
    let it = with_keyless_messages(&both, &["a-poison", "a2"]).await;
    let consumer = Consumer::new(it.store.clone(), handler());
    let running = consumer.start_all(Arc::new(it.broker.connect()), both).await.unwrap();
    it.wait_for_rows(STORED, &["mail a-poison dead", "stock a-poison dead", "stock a2 waiting"]).await;
    it.wait_for_rows(APPLIED, &["mail a2"]).await;
    running.until(async {}).await.unwrap();
}

#[tokio::test]
async fn handler_that_begins_a_second_transaction_spends_its_attempts() {
    let once = RetryPolicy::new([Duration::from_millis(1)]).unwrap();
    let mail = [orders("mail").with_retry(once)];
    let it = with_keyless_messages(&mail, &["a1"]).await;
    let options = SqliteInboxOptions::default().busy_timeout(Duration::from_millis(20));
    let store = SqliteInbox::with_options(it.store.pool().clone(), options);
    let begins = handler_fn(move |_: &mut SqliteConnection, _| {
        let store = store.clone();
        Box::pin(async move {
            store.begin().await?.commit().await?;
            Ok(Handled::Applied)
        })
    });
    let consumer = Consumer::new(it.store.clone(), begins).without_circuit_breaker();
    let running = consumer.start_all(Arc::new(it.broker.connect()), mail).await.unwrap();
    it.wait_for_rows(STORED, &["mail a1 dead"]).await;
    running.until(async {}).await.unwrap();
}
