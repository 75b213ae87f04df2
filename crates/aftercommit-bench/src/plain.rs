//! The baselines: what a user would write on lapin, rdkafka or pulsar and sqlx, without any of our crates.
//! BEGIN, claim, business write, COMMIT, acknowledge.
//!
//! They are written for speed only: any error ends them, and they have no reconnects, retries, dead
//! letters or health reporting.

mod batch;
mod kafka;
mod pulsar;
mod rabbitmq;
mod single;
mod sql;
mod wire;

use std::sync::Arc;

use futures_util::stream::BoxStream;
use futures_util::{FutureExt as _, StreamExt as _};
use sqlx::Connection as _;
use sqlx::postgres::{PgConnectOptions, PgConnection};
use tokio::sync::Mutex;
use tokio::task::JoinSet;

use crate::error::Result;
use crate::meter::Meter;
use crate::place::{Place, Product};
use wire::{Delivery, Wire};

/// The consumer's name in the inbox.
pub const CONSUMER: &str = "bench";

/// Kafka's header and Pulsar's property with the message's id.
pub(crate) const ID: &str = "messageId";

/// Kafka's consumer group for a topic.
pub(crate) fn group(topic: &str) -> String {
    format!("{topic}.{CONSUMER}")
}

/// How much happens at once.
#[derive(Clone, Copy, Debug)]
pub struct Shape {
    /// Database connections, each with one transaction at a time.
    pub connections: usize,
    /// Unsettled messages at most.
    pub prefetch: u16,
    /// Messages of one transaction at most.
    pub batch: usize,
}

/// How a batch writes its business rows.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Writes {
    /// One statement per batch.
    SetBased,
    /// One statement per message, as a per-message handler does.
    PerMessage,
}

/// A loop that runs.
pub struct Loop {
    workers: JoinSet<Result<()>>,
    closing: futures_util::future::BoxFuture<'static, Result<()>>,
}

struct Worker<D> {
    database: PgConnection,
    deliveries: Arc<Mutex<BoxStream<'static, Result<D>>>>,
    meter: Arc<Meter>,
}

/// Starts the loop on a queue. The tables are made in the first schema of the search path.
///
/// # Errors
/// When a server cannot be reached or refuses.
///
/// # Cancel safety
/// A dropped future has consumed nothing.
pub async fn start(
    postgres: &PgConnectOptions,
    place: &Place,
    queue: &str,
    shape: Shape,
    writes: Writes,
    meter: &Arc<Meter>,
) -> Result<Loop> {
    sqlx::raw_sql(sql::TABLE).execute(&mut PgConnection::connect_with(postgres).await?).await?;
    let mut databases = Vec::with_capacity(shape.connections);
    for _ in 0..shape.connections {
        databases.push(PgConnection::connect_with(postgres).await?);
    }
    Ok(match place.product {
        Product::RabbitMq => {
            spawn(rabbitmq::open(&place.url, queue, shape.prefetch).await?, databases, shape, writes, meter)
        }
        Product::Kafka => {
            spawn(kafka::open(place.bootstrap(), queue, shape, meter)?, databases, shape, writes, meter)
        }
        Product::Pulsar => {
            let (url, _) = place.pulsar()?;
            let wire = pulsar::open(url, queue, shape.prefetch, meter).await?;
            spawn(wire, databases, shape, writes, meter)
        }
    })
}

fn spawn<D: Delivery>(
    wire: Wire<D>,
    databases: Vec<PgConnection>,
    shape: Shape,
    writes: Writes,
    meter: &Arc<Meter>,
) -> Loop {
    let deliveries = Arc::new(Mutex::new(wire.deliveries));
    let mut workers = JoinSet::new();
    workers.spawn(wire.beside);
    for database in databases {
        let (deliveries, meter) = (Arc::clone(&deliveries), Arc::clone(meter));
        let worker = Worker { database, deliveries, meter };
        if shape.batch > 1 {
            workers.spawn(worker.batches(shape.batch, writes));
        } else {
            workers.spawn(worker.singles());
        }
    }
    Loop { workers, closing: wire.closing }
}

impl Loop {
    /// Waits for its workers, which end with the last message or with an error.
    ///
    /// # Errors
    /// The first error of a worker.
    ///
    /// # Cancel safety
    /// The workers go on after a dropped future, which can be made again.
    pub async fn ended(&mut self) -> Result<()> {
        while let Some(ended) = self.workers.join_next().await {
            ended??;
        }
        Ok(())
    }

    /// Ends its client.
    ///
    /// # Errors
    /// When that fails.
    ///
    /// # Cancel safety
    /// A dropped future ends the workers where they are.
    pub async fn close(self) -> Result<()> {
        self.closing.await
    }
}

impl std::fmt::Debug for Loop {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Loop").field("workers", &self.workers.len()).finish_non_exhaustive()
    }
}

impl<D: Delivery> Worker<D> {
    /// At least one delivery and what else is there at once, up to `max`; none at the end.
    async fn receive(&self, max: usize) -> Result<Vec<D>> {
        let receiving = async {
            let mut deliveries = self.deliveries.lock().await;
            let mut received: Vec<_> = deliveries.next().await.into_iter().collect();
            while received.len() < max
                && let Some(more) = deliveries.next().now_or_never()
            {
                received.extend(more);
            }
            received
        };
        let Some(received) = self.meter.done().run_until_cancelled(receiving).await else {
            return Ok(Vec::new());
        };
        self.meter.received();
        received.into_iter().collect()
    }
}
