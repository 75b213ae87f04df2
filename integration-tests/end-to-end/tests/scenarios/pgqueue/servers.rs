//! The queue, the inbox and the outbox on one private server.

use test_servers::services::postgres::{Node, NodeOptions, Pooler};
use tokio::task::block_in_place;

use super::Shop;
use crate::instance::Instance;

async fn start_two(shop: &Shop, broker: &str) -> [Instance; 2] {
    let [first, second] = [shop.service(broker).await, shop.service(broker).await];
    tokio::join!(Instance::start(first), Instance::start(second)).into()
}

#[tokio::test(flavor = "multi_thread")]
async fn order_holds_across_a_deploy_behind_pgbouncer() {
    let node = Node::start(NodeOptions::default()).unwrap();
    let pooler = Pooler::start(&node, 4).unwrap();
    let mut shop = Shop::open(format!("{}?pgbouncer=true", pooler.url())).await;
    // The broker needs no option for the pooler.
    let broker = format!("{}?schema=queue", pooler.url());
    let [first, second] = start_two(&shop, &broker).await;
    shop.expect_progress().await;
    first.stop().await;
    let third = Instance::start(shop.service(&broker).await).await;
    second.stop().await;
    shop.expect_progress().await;
    shop.expect_each_event_once_in_order().await;
    third.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn order_holds_across_a_synchronous_failover() {
    let primary = Node::start(NodeOptions::default()).unwrap();
    let standby = primary.start_standby().unwrap();
    primary.sql("ALTER SYSTEM SET synchronous_standby_names = '*'").unwrap();
    primary.sql("SELECT pg_reload_conf()").unwrap();
    let hosts = format!("127.0.0.1:{},127.0.0.1:{}", primary.port(), standby.port());
    let mut shop = Shop::open(format!("postgres://aftercommit@{hosts}/aftercommit?pool_timeout=3")).await;
    shop.until("EXISTS (SELECT FROM pg_stat_replication WHERE sync_state = 'sync')").await;
    let instances = start_two(&shop, &format!("{}&visibility=5", shop.url)).await;
    shop.expect_progress().await;
    block_in_place(|| primary.kill().and_then(|()| standby.sql("SELECT pg_promote()"))).unwrap();
    shop.expect_progress().await;
    // The promoted server is neither another database nor another broker, so a start needs no confirmation.
    let later = Instance::start(shop.service(&format!("{}&visibility=5", shop.url)).await).await;
    shop.expect_each_event_once_in_order().await;
    later.stop().await;
    for instance in instances {
        instance.stop().await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn leases_are_renewed_while_handlers_hold_the_whole_pool() {
    let node = Node::start(NodeOptions::default()).unwrap();
    let mut shop = Shop::open(node.url()).await;
    let store = aftercommit_sql::PgInbox::connect(&node.url()).await.unwrap();
    let orders = aftercommit_core::Subscription::topic("shipping", &shop.topic).unwrap().ordered();
    let service = aftercommit::Service::new(store.clone(), format!("{}?visibility=3", node.url()));
    let instance = Instance::start(service.consumer_with(orders, super::consumer)).await;
    let relay = Instance::start(aftercommit::Service::new(shop.store.clone(), node.url()).relay()).await;
    shop.expect_progress().await;

    let mut blocker = shop.store.begin().await.unwrap();
    sqlx::raw_sql("LOCK handled").execute(&mut *blocker).await.unwrap();
    shop.until(
        "min(position) < extract(epoch FROM now() - interval '1 s') * 1e6 FROM aftercommit_queue_messages",
    )
    .await;
    let mut taken = Vec::new();
    while store.pool().size() < store.pool().options().get_max_connections() || store.pool().num_idle() > 0 {
        taken.push(store.pool().acquire().await.unwrap());
    }
    // The lease on the queue has outlasted its duration. A takeover would have marked the oldest message as delivered.
    let oldest = "aftercommit_queue_messages ORDER BY position LIMIT 1";
    let lease_end = "(SELECT extract(epoch FROM max(owned_until)) FROM aftercommit_queue_queues)";
    shop.until(&format!("deliveries = 0 AND {lease_end} > position / 1e6 + 8 FROM {oldest}")).await;
    drop((taken, blocker));
    shop.expect_each_event_once_in_order().await;
    tokio::join!(instance.stop(), relay.stop());
}
