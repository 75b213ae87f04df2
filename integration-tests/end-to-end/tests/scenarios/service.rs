//! Three instances of one `Service` on a private node of each broker, with only the URL changed.

use aftercommit::Service;
use aftercommit_core::{EventType, Failure, Subscription};
use aftercommit_end_to_end::database::{Database, effect};
use aftercommit_end_to_end::node;
use aftercommit_end_to_end::until::{TIMEOUT, until};
use aftercommit_inbox::Router;
use aftercommit_outbox::Event;
use aftercommit_sql::PgInbox;
use futures_util::future::join_all;
use serde::{Deserialize, Serialize};
use sqlx::postgres::PgConnection;
use tokio::task::block_in_place;

use crate::instance::Instance;
use crate::ordered;

const ORDERS: i64 = 10;
const CONSUMERS: [&str; 2] = ["shipping", "billing"];

/// Two event types with the same fields.
#[derive(Serialize, Deserialize)]
struct ItemChanged<const IS_ADDED: bool> {
    order: i64,
    version: i64,
}

impl<const IS_ADDED: bool> EventType for ItemChanged<IS_ADDED> {
    const TOPIC: &'static str = "orders";
    const TYPE: &'static str = if IS_ADDED { "item.added" } else { "item.removed" };
}

/// Fails while the table `outage` has a row. A sequence counts the failures, because it survives the rollback.
async fn apply<const CONSUMER: usize, const IS_ADDED: bool>(
    db: &mut PgConnection,
    event: &ItemChanged<IS_ADDED>,
) -> Result<(), Failure> {
    if sqlx::query("SELECT nextval('failed_calls') FROM outage").fetch_optional(&mut *db).await?.is_some() {
        return Err(Failure::transient("the dependency is unavailable"));
    }
    effect(db, &format!("{}/{}", CONSUMERS[CONSUMER], event.order), &event.version.to_string()).await
}

fn spawn(database: &Database, url: &str) -> Instance {
    let [shipping, billing] = CONSUMERS.map(|name| Subscription::topic(name, "orders").unwrap().ordered());
    let service = Service::new(PgInbox::with_options(database.pool(10), database.options()), url)
        .consumer(shipping, Router::new().event(apply::<0, true>).event(apply::<0, false>))
        .consumer(billing, Router::new().event(apply::<1, true>).event(apply::<1, false>))
        .relay()
        .shutdown_on(std::future::pending());
    Instance::spawn(service)
}

struct Shop {
    database: Database,
    store: PgInbox,
    /// The latest version of every order.
    version: i64,
}

impl Shop {
    /// Appends six events of alternating types to each order.
    async fn append(&mut self) {
        let mut tx = self.store.pool().begin().await.unwrap();
        for version in self.version + 1..=self.version + 6 {
            for order in 0..ORDERS {
                let event = match version % 2 {
                    0 => Event::of(&ItemChanged::<false> { order, version }),
                    _ => Event::of(&ItemChanged::<true> { order, version }),
                };
                let event = event.unwrap().in_sequence(order, version).unwrap();
                self.store.outbox().append(&mut tx, &[event]).await.unwrap();
            }
        }
        tx.commit().await.unwrap();
        self.version += 6;
    }

    async fn wait_for(&self, sql: &str, least: i64) {
        until(sql, 2 * TIMEOUT, || async {
            let found = self.database.number(sql).await;
            (found >= least).then_some(()).ok_or(format!("{found} of {least}"))
        })
        .await;
    }

    async fn assert_applied_once_in_order(&self, after: &str) {
        self.wait_for("SELECT count(*) FROM effects", 2 * ORDERS * self.version).await;
        let sql = "SELECT message_id, array_agg(note::bigint ORDER BY at) FROM effects GROUP BY message_id";
        let rows: Vec<(String, Vec<i64>)> = sqlx::query_as(sql).fetch_all(self.store.pool()).await.unwrap();
        for (order, versions) in rows {
            assert_eq!(versions, Vec::from_iter(1..=self.version), "{order} after {after}");
        }
    }
}

type Control<'a> = &'a dyn Fn() -> test_servers::Result<()>;

/// Starts the broker while three clients keep trying to start, so that they meet each stage of its startup.
async fn start_broker(url: &str, start: Control<'_>) {
    let spawn = |url: String| tokio::spawn(async move { drop(ordered::start(&url, "probes").await) });
    let clients = [url; 3].map(str::to_owned).map(spawn);
    block_in_place(start).unwrap();
    join_all(clients).await.into_iter().for_each(Result::unwrap);
}

async fn run(url: &str, kill: Control<'_>, start: Control<'_>) {
    let postgres = node::postgres("").await;
    let database = Database::create(&postgres.url(), "service").await;
    database.run("CREATE TABLE outage (); CREATE SEQUENCE failed_calls").await;
    let mut shop = Shop { store: database.inbox(), database: database.clone(), version: 0 };

    block_in_place(kill).unwrap();
    shop.append().await;
    let starting = [(); 3].map(|()| spawn(&database, url));
    start_broker(url, start).await;
    let mut instances = join_all(starting.map(Instance::started)).await;
    shop.assert_applied_once_in_order("the start").await;

    for _ in 0..3 {
        let next = spawn(&database, url);
        shop.append().await;
        let next = next.started().await;
        shop.append().await;
        shop.wait_for("SELECT count(*) FROM effects", 2 * ORDERS * (shop.version - 6) + 1).await;
        instances.remove(0).stop().await;
        instances.push(next);
    }
    shop.assert_applied_once_in_order("a rolling restart").await;

    database.run("INSERT INTO outage DEFAULT VALUES").await;
    shop.append().await;
    shop.wait_for("SELECT last_value FROM failed_calls", 3 * ORDERS).await;
    database.run("DELETE FROM outage").await;
    shop.append().await;
    shop.assert_applied_once_in_order("the dependency's outage").await;

    shop.append().await;
    block_in_place(kill).unwrap();
    shop.append().await;
    start_broker(url, start).await;
    shop.assert_applied_once_in_order("the broker's outage").await;
    join_all(instances.into_iter().map(Instance::stop)).await;
    shop.assert_applied_once_in_order("the shutdown").await;
}

mod events_are_applied_once_in_order_through_a_deploy_and_outages {
    use aftercommit_end_to_end::products::Product;
    use aftercommit_end_to_end::unique_suffix;

    use super::{node, run};

    /// Each test starts its broker three times, which takes all processors.
    static TURN: tokio::sync::Mutex<()> = tokio::sync::Mutex::const_new(());

    /// A queue file has no server to kill.
    #[tokio::test(flavor = "multi_thread")]
    async fn sqlqueue() {
        let url = Product::SqlQueue.url(&format!("service-{}", unique_suffix()));
        run(&url, &|| Ok(()), &|| Ok(())).await;
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn rabbitmq() {
        let _turn = TURN.lock().await;
        let node = node::rabbitmq("").await;
        run(&node.amqp_url(), &|| node.kill(), &|| node.start_again()).await;
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn kafka() {
        let _turn = TURN.lock().await;
        let node = node::kafka("num.partitions=3").await;
        run(&format!("kafka://{}", node.bootstrap()), &|| node.kill(), &|| node.start_again()).await;
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn pulsar() {
        let _turn = TURN.lock().await;
        let node = node::pulsar("").await;
        run(&node.url(), &|| node.kill(), &|| node.start_again()).await;
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn rocketmq() {
        let _turn = TURN.lock().await;
        let node = node::rocketmq("").await;
        run(&node.url(), &|| node.kill(), &|| node.start_again()).await;
    }
}
