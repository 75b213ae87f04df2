//! Runs aftercommit as an application would.

use std::sync::Arc;
use std::time::Duration;

use aftercommit::Service;
use aftercommit_core::{Broker, Destination, Failure, Message, Outgoing, RetryPolicy, Subscription};
use aftercommit_inbox::{Consumer, Handled, InboxStore, Running, batch_fn, handler_fn, typed};
use aftercommit_sql::{PgInbox, PgInboxOptions};
use futures_util::future::try_join_all;
use futures_util::{StreamExt as _, TryStreamExt as _, stream};
use sqlx::mysql::MySqlConnection;
use sqlx::postgres::{PgConnection, PgPoolOptions};
use tokio_util::sync::CancellationToken;

use crate::error::{Error, Result};
use crate::fixture::Fixture;
use crate::meter::Meter;
use crate::metered::{Metered, Mode};
use crate::plain::{CONSUMER, Shape, group, sql};
use crate::rounds::Started;
use crate::target::{Product, Target};

/// For [`store`]: gives the pool sqlx's default size of 10.
pub(crate) const DEFAULT_POOL_LANES: usize = 8;

/// The handler of a consumer, and how the consumer is sized.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Workload {
    /// One insert per message.
    Insert,
    /// The same, with `lanes` and `max_batch` left at their defaults.
    Defaults,
    /// A batch handler with one insert per batch.
    InsertBatch,
    /// One insert per message, in a [`Service`] with its defaults, but unordered.
    Service,
}

/// On MySQL, the workload is always [`Workload::Insert`].
pub(crate) async fn start(
    fixture: &Fixture,
    shape: Shape,
    workload: Workload,
    meter: &Arc<Meter>,
) -> Result<Started> {
    if let Some(server) = &fixture.target.mysql {
        let store = server.store(&fixture.name, shape.connections).await?;
        let consumer = Consumer::new(store, handler_fn(|db, message| Box::pin(apply_on_mysql(db, message))));
        let consumer = consumer.lanes(shape.connections).max_batch(shape.batch);
        return start_metered(fixture, consumer, shape.prefetch, meter).await.map(Started::Consumer);
    }
    let store = store(&fixture.target, &fixture.name, shape.connections).await?;
    let sized = |consumer: Consumer<PgInbox>| consumer.lanes(shape.connections).max_batch(shape.batch);
    let consumer = match workload {
        Workload::Insert => sized(inserting(store)),
        Workload::Service => return start_service(fixture, store, shape, meter).await,
        Workload::Defaults => inserting(store),
        Workload::InsertBatch => {
            sized(Consumer::batch(store, batch_fn(|db, messages| Box::pin(apply_all(db, messages)))))
        }
    };
    start_metered(fixture, consumer, shape.prefetch, meter).await.map(Started::Consumer)
}

async fn start_service(
    fixture: &Fixture,
    store: PgInbox,
    shape: Shape,
    meter: &Arc<Meter>,
) -> Result<Started> {
    let subscription = subscription(&fixture.name)?.failures_in_database().with_prefetch(shape.prefetch)?;
    let stop = CancellationToken::new();
    let service = Service::with_broker(store, metered(fixture, Mode::Consume, meter).await?)
        .consumer_with(subscription, |store| inserting(store).lanes(shape.connections))
        .shutdown_on(stop.clone().cancelled_owned());
    let (handle, task) = (service.handle(), tokio::spawn(service.run()));
    if !handle.started().await {
        task.await??;
        return Err(Error::new("the service stopped before it had started"));
    }
    Ok(Started::Service(stop.drop_guard(), task))
}

/// A consumer with default settings that inserts one row per message.
pub(crate) fn inserting(store: PgInbox) -> Consumer<PgInbox> {
    Consumer::new(store, handler_fn(|db, message| Box::pin(apply(db, message))))
}

#[derive(serde::Deserialize)]
struct Order {
    id: String,
    sku: String,
    qty: i64,
}

/// A consumer with default settings that decodes an order and inserts it.
pub(crate) fn ordering(store: PgInbox) -> Consumer<PgInbox> {
    let handler = typed(|db: &mut PgConnection, order: &Order, _| {
        Box::pin(async move {
            let insert = sqlx::query("INSERT INTO orders (id, sku, qty) VALUES ($1, $2, $3)");
            insert.bind(&order.id).bind(&order.sku).bind(order.qty).execute(db).await?;
            Ok(Handled::Applied)
        })
    });
    Consumer::new(store, handler).accept_mixed_types()
}

/// A consumer with default settings that is slower than its broker.
pub(crate) fn waiting(store: PgInbox) -> Consumer<PgInbox> {
    let handler = handler_fn(|_: &mut PgConnection, message: &Message| {
        Box::pin(async move {
            tokio::time::sleep(Duration::from_millis(20) * u32::try_from(bytes(message).len() / 1_000_000)?)
                .await;
            Ok(Handled::Applied)
        })
    });
    Consumer::new(store, handler)
}

pub(crate) async fn start_metered(
    fixture: &Fixture,
    consumer: Consumer<impl InboxStore>,
    prefetch: u16,
    meter: &Arc<Meter>,
) -> Result<Running> {
    subscribe(fixture, consumer, subscription(&fixture.name)?.with_prefetch(prefetch)?, meter).await
}

pub(crate) async fn subscribe(
    fixture: &Fixture,
    consumer: Consumer<impl InboxStore>,
    subscription: Subscription,
    meter: &Arc<Meter>,
) -> Result<Running> {
    Ok(bare(consumer).start(metered(fixture, Mode::Consume, meter).await?, subscription).await?)
}

/// Turns off the defaults that the baselines lack. The cells `service` and `one-defaults` measure what those cost.
pub(crate) const fn bare<S: InboxStore>(consumer: Consumer<S>) -> Consumer<S> {
    consumer.without_circuit_breaker().prune(false).wait_for_servers(false)
}

/// Starts a consumer with the default prefetch and its own broker connection.
pub(crate) async fn start_unmetered(fixture: &Fixture, consumer: Consumer<PgInbox>) -> Result<Running> {
    let broker = broker(&fixture.target, &fixture.name).await?;
    Ok(bare(consumer).start(broker, subscription(&fixture.name)?).await?)
}

/// A new connection to the broker that feeds the meter.
pub(crate) async fn metered(fixture: &Fixture, mode: Mode, meter: &Arc<Meter>) -> Result<Arc<dyn Broker>> {
    let inner = broker(&fixture.target, &fixture.name).await?;
    Ok(Arc::new(Metered { inner, meter: Arc::clone(meter), mode }))
}

/// Where to publish for the run's queue.
pub(crate) fn destination(fixture: &Fixture) -> Destination {
    match fixture.target.product {
        Product::RabbitMq | Product::Postgres => Destination::new("").with_routing_key(&fixture.name),
        Product::Kafka | Product::Pulsar | Product::RocketMq => Destination::new(&fixture.name),
    }
}

/// Starts the publishes in order, and waits for their confirms.
pub(crate) async fn publish_all(fixture: &Fixture, messages: impl Iterator<Item = Outgoing>) -> Result<()> {
    let publisher = broker(&fixture.target, &fixture.name).await?.publisher().await?;
    let publishes = stream::iter(messages).map(|message| publisher.publish(message));
    Ok(publishes.buffer_unordered(200).try_for_each(async |_| Ok(())).await?)
}

/// Creates the queue and its dead-letter queue.
pub(crate) async fn declare(fixture: &Fixture) -> Result<()> {
    declare_on(fixture, &*broker(&fixture.target, &fixture.name).await?).await
}

/// Like [`declare`], with the settings of this connection.
pub(crate) async fn declare_on(fixture: &Fixture, broker: &dyn Broker) -> Result<()> {
    let subscription = subscription(&fixture.name)?;
    broker.declare(&subscription).await?;
    let destination = broker.dead_letter(&subscription);
    fixture.dead_letters.get_or_init(|| match fixture.target.product {
        Product::RabbitMq | Product::Postgres => destination.routing_key,
        Product::Kafka | Product::Pulsar | Product::RocketMq => destination.name,
    });
    Ok(())
}

/// It is unordered, and stays so if its failures move from the broker to the database.
///
/// The retry delays are short enough to be held in the client, so there are no retry tiers to remove afterwards.
pub(crate) fn subscription(queue: &str) -> Result<Subscription> {
    let retry = RetryPolicy::new([Duration::from_secs(1); 3])?;
    Ok(Subscription::new(CONSUMER, queue)?.unordered().failures_at_broker().with_retry(retry))
}

pub(crate) async fn broker(target: &Target, queue: &str) -> Result<Arc<dyn Broker>> {
    connect(target, |kafka| kafka.with_group(group(queue))).await
}

/// A connection for several subscriptions. On Kafka each has its default group, whose name is that of [`group`].
pub(crate) async fn broker_for_all_queues(target: &Target) -> Result<Arc<dyn Broker>> {
    connect(target, |kafka| kafka).await
}

async fn connect(
    target: &Target,
    configure_kafka: impl FnOnce(aftercommit_kafka::Config) -> aftercommit_kafka::Config,
) -> Result<Arc<dyn Broker>> {
    let url = &target.broker_url();
    Ok(match target.product {
        Product::RabbitMq => aftercommit_rabbitmq::connect(aftercommit_rabbitmq::Config::new(url)?).await?,
        Product::Kafka => {
            let config = aftercommit_kafka::Config::new(url)?;
            aftercommit_kafka::connect(configure_kafka(config)).await?
        }
        Product::Pulsar => aftercommit_pulsar::connect(aftercommit_pulsar::Config::new(url)?).await?,
        Product::RocketMq => aftercommit_rocketmq::connect(aftercommit_rocketmq::Config::new(url)?).await?,
        Product::Postgres => aftercommit::connect(url).await?,
    })
}

/// A migrated store in this schema, with a pool of its own.
pub(crate) async fn store(target: &Target, schema: &str, lanes: usize) -> Result<PgInbox> {
    store_for(target, schema, schema, lanes).await
}

/// Like [`store`], with the handler's tables in another schema.
pub(crate) async fn store_for(
    target: &Target,
    schema: &str,
    handler_schema: &str,
    lanes: usize,
) -> Result<PgInbox> {
    let lanes = u32::try_from(lanes)?;
    let pool = PgPoolOptions::new()
        .max_connections(lanes + 2)
        .connect_with(target.measured_within(handler_schema))
        .await?;
    // Connect before the clock starts, as the baseline does.
    drop(try_join_all((0..lanes).map(|_| pool.acquire())).await?);
    let store = PgInbox::with_options(pool, PgInboxOptions::default().schema(schema)?);
    store.migrate().await?;
    Ok(store)
}

pub(crate) async fn apply(db: &mut PgConnection, message: &Message) -> Result<Handled, Failure> {
    sqlx::query(sql::EFFECT).bind(text(message)).bind(bytes(message)).execute(db).await?;
    Ok(Handled::Applied)
}

async fn apply_on_mysql(db: &mut MySqlConnection, message: &Message) -> Result<Handled, Failure> {
    sqlx::query(sql::MYSQL_EFFECT).bind(text(message)).bind(bytes(message)).execute(db).await?;
    Ok(Handled::Applied)
}

pub(crate) async fn apply_all(db: &mut PgConnection, messages: &[&Message]) -> Result<Vec<Handled>, Failure> {
    let ids: Vec<_> = messages.iter().map(|message| text(message)).collect();
    let bodies: Vec<_> = messages.iter().map(|message| bytes(message)).collect();
    sqlx::query(sql::EFFECTS).bind(ids).bind(bodies).execute(db).await?;
    Ok(vec![Handled::Applied; messages.len()])
}

pub(crate) fn text(message: &Message) -> &str {
    message.id.as_deref().and_then(|id| std::str::from_utf8(id).ok()).unwrap_or_default()
}

fn bytes(message: &Message) -> &[u8] {
    message.body.as_deref().unwrap_or_default()
}
