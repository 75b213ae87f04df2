//! Ours, as an application uses it.

use std::sync::Arc;
use std::time::Duration;

use aftercommit_core::{Broker, Failure, Message, RetryPolicy, Subscription};
use aftercommit_inbox::{Consumer, Handled, Running, batch_fn, handler_fn};
use aftercommit_sql::{PgInbox, PgInboxOptions};
use futures_util::future::try_join_all;
use sqlx::postgres::{PgConnection, PgPoolOptions};

use crate::arena::Arena;
use crate::error::Result;
use crate::meter::Meter;
use crate::place::{Place, Product};
use crate::plain::{CONSUMER, Shape, group};
use crate::watched::{Watched, Way};

/// A consumer that runs, and the queue that was made beside its own.
pub(crate) struct Ours {
    running: Running,
    dead_letters: String,
}

/// Starts it; `set_based`: with a handler that writes a batch with one statement.
pub(crate) async fn start(arena: &Arena, shape: Shape, set_based: bool, meter: &Arc<Meter>) -> Result<Ours> {
    let store = store(&arena.place, &arena.name, shape.connections).await?;
    let inner = broker(arena).await?;
    let subscription = subscription(arena)?.with_prefetch(shape.prefetch)?;
    let dead_letters = inner.dead_letter(&subscription);
    let dead_letters = match arena.place.product {
        Product::RabbitMq => dead_letters.routing_key,
        Product::Kafka | Product::Pulsar => dead_letters.name,
    };
    let broker = Arc::new(Watched { inner, meter: Arc::clone(meter), way: Way::In });
    let consumer = if set_based {
        Consumer::batch(store, batch_fn(|db, messages| Box::pin(apply_all(db, messages))))
    } else {
        Consumer::new(store, handler_fn(|db, message| Box::pin(apply(db, message))))
    };
    let consumer = consumer.lanes(shape.connections).max_batch(shape.batch);
    let running = consumer.start(broker, subscription).await?;
    Ok(Ours { running, dead_letters })
}

/// Makes the queue and the dead letters' queue.
pub(crate) async fn declare(arena: &Arena) -> Result<()> {
    broker(arena).await?.declare(&subscription(arena)?).await?;
    Ok(())
}

/// Its delays are waited out in the client: tiers would be more to remove afterwards.
fn subscription(arena: &Arena) -> Result<Subscription> {
    let retry = RetryPolicy::new([Duration::from_secs(1); 3])?;
    Ok(Subscription::new(CONSUMER, arena.name.as_str())?.with_retry(retry))
}

pub(crate) async fn broker(arena: &Arena) -> Result<Arc<dyn Broker>> {
    let url = &arena.place.url;
    Ok(match arena.place.product {
        Product::RabbitMq => aftercommit_rabbitmq::connect(aftercommit_rabbitmq::Config::new(url)?).await?,
        Product::Kafka => {
            let config = aftercommit_kafka::Config::new(url)?.with_partitions(1)?;
            aftercommit_kafka::connect(config.with_group(group(&arena.name))).await?
        }
        Product::Pulsar => aftercommit_pulsar::connect(aftercommit_pulsar::Config::new(url)?).await?,
    })
}

impl Ours {
    pub(crate) async fn stop(self) -> Result<Option<String>> {
        self.running.shut_down();
        self.running.ended().await?;
        Ok(Some(self.dead_letters))
    }
}

/// A migrated store in this schema, with a pool of its own.
pub(crate) async fn store(place: &Place, schema: &str, lanes: usize) -> Result<PgInbox> {
    let lanes = u32::try_from(lanes)?;
    let pool = PgPoolOptions::new().max_connections(lanes + 2).connect_with(place.within(schema)).await?;
    // Connected before the clock runs, as the yardstick's are.
    drop(try_join_all((0..lanes).map(|_| pool.acquire())).await?);
    let store = PgInbox::with_options(pool, PgInboxOptions::default().schema(schema)?);
    store.migrate().await?;
    Ok(store)
}

async fn apply(db: &mut PgConnection, message: &Message) -> Result<Handled, Failure> {
    sqlx::query("INSERT INTO effects (message_id, body) VALUES ($1, $2)")
        .bind(text(message))
        .bind(bytes(message))
        .execute(db)
        .await?;
    Ok(Handled::Applied)
}

async fn apply_all(db: &mut PgConnection, messages: &[&Message]) -> Result<Vec<Handled>, Failure> {
    let ids: Vec<_> = messages.iter().map(|message| text(message)).collect();
    let bodies: Vec<_> = messages.iter().map(|message| bytes(message)).collect();
    sqlx::query("INSERT INTO effects (message_id, body) SELECT * FROM unnest($1::text[], $2::bytea[])")
        .bind(ids)
        .bind(bodies)
        .execute(db)
        .await?;
    Ok(vec![Handled::Applied; messages.len()])
}

fn text(message: &Message) -> &str {
    message.id.as_deref().and_then(|id| std::str::from_utf8(id).ok()).unwrap_or_default()
}

fn bytes(message: &Message) -> &[u8] {
    message.body.as_deref().unwrap_or_default()
}
