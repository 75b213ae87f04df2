//! Orders, two relays and the README's consumer, through a failover to a synchronous standby.

use std::collections::BTreeSet;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use aftercommit_conformance::driver::bare;
use aftercommit_core::{BoxError, Destination, Failure, Message, Subscription};
use aftercommit_end_to_end::until::{TIMEOUT, until, until_true};
use aftercommit_end_to_end::{products, unique_suffix};
use aftercommit_inbox::{Consumer, Handled, Retention, typed_fn};
use aftercommit_outbox::{Event, OutboxStore as _, Relay};
use aftercommit_sql::{PgInbox, PgOutbox};
use test_servers::services::postgres::{Node, NodeOptions, Shutdown};
use tokio::task::block_in_place;
use tokio_util::sync::CancellationToken;

#[derive(serde::Deserialize)]
#[serde(rename_all = "camelCase")]
struct Order {
    order_id: String,
}

async fn ship(db: &mut sqlx::PgConnection, order: &Order) -> Result<Handled, Failure> {
    sqlx::query("INSERT INTO parcels VALUES ($1)").bind(&order.order_id).execute(db).await?;
    Ok(Handled::Applied)
}

async fn place(outbox: &PgOutbox, to: &Destination, id: &str) -> Result<(), BoxError> {
    let mut tx = outbox.pool().begin().await?;
    sqlx::query("INSERT INTO orders VALUES ($1)").bind(id).execute(&mut *tx).await?;
    let message = Message::new(format!(r#"{{"orderId": "{id}"}}"#)).with_id(id.to_owned());
    outbox.append(&mut tx, &[Event::new(to.clone(), message)?]).await?;
    Ok(tx.commit().await?)
}

/// Places orders until it is stopped, and notes those whose COMMIT succeeded.
async fn produce(
    url: String,
    to: Destination,
    placed: Arc<Mutex<BTreeSet<String>>>,
    stop: CancellationToken,
) {
    let outbox = PgOutbox::connect(&url).await.unwrap();
    while !stop.is_cancelled() {
        let id = uuid::Uuid::new_v4().to_string();
        if place(&outbox, &to, &id).await.is_ok() {
            placed.lock().unwrap().insert(id);
        } else {
            // Looks for the primary again.
            let _ = outbox.check().await;
        }
    }
}

fn sql(node: &Node, sql: &str) -> String {
    block_in_place(|| node.sql(sql)).unwrap()
}

async fn wait_for(node: &Node, condition: &str) {
    let holds = || sql(node, &format!("SELECT {condition}")).trim() == "t";
    until_true(condition, TIMEOUT, holds).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn each_surviving_order_gets_one_parcel_and_no_other_gets_any() {
    let primary = Node::start(NodeOptions::default()).unwrap();
    let standby = primary.start_standby().unwrap();
    sql(&primary, "CREATE TABLE orders (id text PRIMARY KEY); CREATE TABLE parcels (order_id text)");
    sql(&primary, "ALTER SYSTEM SET synchronous_standby_names = '*'");
    sql(&primary, "SELECT pg_reload_conf()");
    wait_for(&primary, "EXISTS (SELECT FROM pg_stat_replication WHERE sync_state = 'sync')").await;
    let hosts = format!("127.0.0.1:{},127.0.0.1:{}", primary.port(), standby.port());
    let url =
        |name| format!("postgres://aftercommit@{hosts}/aftercommit?pool_timeout=3&application_name={name}");
    let connect =
        async || products::connect(&test_servers::services::rabbitmq::url().unwrap()).await.unwrap();

    let (name, broker) = (format!("failover_{}", unique_suffix()), connect().await);
    let orders =
        Subscription::new("shipping", &name).unwrap().with_binding(&name, "order.created").unordered();
    broker.declare(&orders).await.unwrap();
    let store = PgInbox::connect(&url("consumer")).await.unwrap();
    store.migrate().await.unwrap();
    let consumer =
        bare(Consumer::new(store, typed_fn(ship))).accept_mixed_types().retention(Retention::days(7));
    let consumer = consumer.start(broker, orders).await.unwrap();
    let mut relays = Vec::new();
    for _ in 0..2 {
        let relay = Relay::new(PgOutbox::connect(&url("relay")).await.unwrap());
        // The events whose marks the failover loses wait for their lease.
        let relay = relay.publish_within(Duration::from_secs(10)).lease(Duration::from_secs(25));
        relays.push(relay.start(connect().await).await.unwrap());
    }
    let (to, stop) = (Destination::new(&name).with_routing_key("order.created"), CancellationToken::new());
    let placed = Arc::new(Mutex::new(BTreeSet::new()));
    let producer = || tokio::spawn(produce(url("producer"), to.clone(), Arc::clone(&placed), stop.clone()));
    let producers = [producer(), producer()];
    let count = || placed.lock().unwrap().len();
    wait_for(&primary, "count(*) >= 200 FROM parcels").await;

    // The producers' waits are cancelled, as by a driver's timeout, so their orders become visible on the primary alone.
    let confirmed = placed.lock().unwrap().clone();
    block_in_place(|| standby.stop(Shutdown::Fast)).unwrap();
    let before = count();
    until_true("orders without the standby", TIMEOUT, || {
        let waiting = "FROM pg_stat_activity WHERE wait_event = 'SyncRep' AND application_name = 'producer'";
        sql(&primary, &format!("SELECT pg_cancel_backend(pid) {waiting}"));
        count() >= before + 20
    })
    .await;
    let is_waiting =
        "EXISTS (SELECT FROM pg_stat_activity WHERE wait_event = 'SyncRep' AND application_name = 'relay')";
    wait_for(
        &primary,
        &format!("{is_waiting} OR NOT EXISTS (SELECT FROM outbox_events WHERE status <> 'published')"),
    )
    .await;
    block_in_place(|| primary.kill().and_then(|()| standby.start_again())).unwrap();
    assert_eq!(sql(&standby, "SELECT pg_promote()").trim(), "t");

    let before = count();
    until_true("orders after the failover", TIMEOUT, || count() >= before + 200).await;
    stop.cancel();
    for producer in producers {
        producer.await.unwrap();
    }
    wait_for(&standby, "NOT EXISTS (SELECT FROM outbox_events WHERE status <> 'published')").await;
    for relay in relays {
        relay.until(async {}).await.unwrap();
    }
    wait_for(&standby, "NOT EXISTS (SELECT id FROM orders EXCEPT SELECT order_id FROM parcels)").await;
    let broker = connect().await;
    let queue = Subscription::new("shipping", &name).unwrap().unordered();
    let is_empty = async || match broker.lag(&queue).await {
        Ok(Some(0)) => Ok(()),
        lag => Err(format!("{lag:?}")),
    };
    until("an empty queue", TIMEOUT, is_empty).await;
    consumer.until(async {}).await.unwrap();

    let surviving = BTreeSet::from_iter(sql(&standby, "SELECT id FROM orders").lines().map(str::to_owned));
    assert!(confirmed.is_subset(&surviving));
    assert!(
        placed.lock().unwrap().difference(&surviving).count() >= 10,
        "the failover lost too few orders for this test"
    );
    assert_eq!(sql(&standby, "SELECT order_id FROM parcels EXCEPT ALL SELECT id FROM orders").trim(), "");
    assert_eq!(sql(&standby, "SELECT count(*) FROM inbox_failures").trim(), "0");
}
