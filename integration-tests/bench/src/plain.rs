//! The baselines: hand-written loops on the bare broker client and sqlx. Each does BEGIN, claim,
//! business write, COMMIT, acknowledge. The exception is plain-post, which calls an application instead.
//!
//! They are written for speed only: any error ends them, and they have no reconnects, retries, dead
//! letters or health reporting.
//!
//! They set no timeouts and do not prove the transaction, so they would acknowledge a message whose handler ignored a
//! database error. They also ignore keys, which only Kafka messages have, while aftercommit handles each key in order.

mod batch;
mod chain;
mod client;
mod kafka;
mod mysql;
pub(crate) mod pgmq;
mod post;
mod pulsar;
mod rabbitmq;
pub(crate) mod rocketmq;
mod single;
pub(crate) mod sql;

use std::sync::Arc;

use futures_util::stream::BoxStream;
use futures_util::{FutureExt as _, StreamExt as _};
use sqlx::Connection as _;
use sqlx::mysql::MySql;
use sqlx::pool::PoolConnection;
use sqlx::postgres::PgConnection;
use tokio::sync::Mutex;
use tokio::task::JoinSet;

use crate::error::{Error, Result};
use crate::meter::Meter;
use crate::target::{Product, Target};
pub(crate) use chain::Link;
use client::{Client, Delivery};
pub(crate) use post::Poster;

/// The consumer's name in the inbox.
pub(crate) const CONSUMER: &str = "bench";

/// The header or property with the message's id.
pub(crate) const ID: &str = "messageId";

/// Kafka's consumer group for a topic.
pub(crate) fn group(topic: &str) -> String {
    format!("{topic}.{CONSUMER}")
}

/// The concurrency of a consumer.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Shape {
    /// Database connections, each with one transaction at a time. For [`Work::Post`], HTTP connections.
    pub(crate) connections: usize,
    /// The maximum number of unsettled messages.
    pub(crate) prefetch: u16,
    /// The maximum number of messages per transaction or HTTP request.
    pub(crate) batch: usize,
}

/// How a batch writes its business rows.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Writes {
    /// One statement per batch.
    SetBased,
    /// One statement per message, as a per-message handler does.
    PerMessage,
}

/// What the workers do with their messages.
pub(crate) enum Work {
    /// They write one business row for each.
    Apply(Writes),
    /// They are one handler of a chain, on PostgreSQL.
    Chain(Link),
    /// They post them to an application, and use no database.
    Post(Box<Poster>),
}

/// A running baseline.
pub(crate) struct Loop {
    workers: JoinSet<Result<()>>,
    closing: futures_util::future::BoxFuture<'static, Result<()>>,
}

/// A worker's connection. On MySQL, a transaction always has one message.
enum Database {
    Postgres(PgConnection),
    MySql(PoolConnection<MySql>),
}

struct Worker<D> {
    deliveries: Arc<Mutex<BoxStream<'static, Result<D>>>>,
    meter: Arc<Meter>,
}

/// Starts a baseline on a queue, creating its table, if it has one, in the schema of the same name.
///
/// # Errors
/// If a server is unreachable or rejects a request.
///
/// # Cancel safety
/// If the future is dropped, nothing has been consumed.
pub(crate) async fn start(
    target: &Target,
    queue: &str,
    shape: Shape,
    work: &Work,
    meter: &Arc<Meter>,
) -> Result<Loop> {
    let databases = match work {
        Work::Apply(_) | Work::Chain(_) => connect(target, queue, shape.connections).await?,
        Work::Post(_) => Vec::new(),
    };
    Ok(match target.product {
        Product::RabbitMq => {
            spawn(rabbitmq::open(&target.url, queue, shape.prefetch).await?, databases, shape, work, meter)
        }
        Product::Kafka => {
            spawn(kafka::open(target.bootstrap(), queue, shape, meter)?, databases, shape, work, meter)
        }
        Product::Pulsar => {
            let (url, _) = target.pulsar()?;
            let client = pulsar::open(url, queue, shape.prefetch, meter).await?;
            spawn(client, databases, shape, work, meter)
        }
        Product::RocketMq => {
            let client = rocketmq::open(&target.url, queue, shape.prefetch, meter).await?;
            spawn(client, databases, shape, work, meter)
        }
        Product::Postgres => return Err(Error::new("the baseline of the PostgreSQL broker is pgmq")),
    })
}

async fn connect(target: &Target, schema: &str, count: usize) -> Result<Vec<Database>> {
    if let Some(server) = &target.mysql {
        return Ok(mysql::connect(server, schema, count).await?.into_iter().map(Database::MySql).collect());
    }
    let postgres = target.measured_within(schema);
    sqlx::raw_sql(sql::TABLE).execute(&mut PgConnection::connect_with(&postgres).await?).await?;
    let mut databases = Vec::with_capacity(count);
    for _ in 0..count {
        databases.push(Database::Postgres(PgConnection::connect_with(&postgres).await?));
    }
    Ok(databases)
}

fn spawn<D: Delivery>(
    client: Client<D>,
    databases: Vec<Database>,
    shape: Shape,
    work: &Work,
    meter: &Arc<Meter>,
) -> Loop {
    let deliveries = Arc::new(Mutex::new(client.deliveries));
    let mut workers = JoinSet::new();
    workers.spawn(client.background);
    let new_worker = || Worker { deliveries: Arc::clone(&deliveries), meter: Arc::clone(meter) };
    if let Work::Post(poster) = work {
        for _ in 0..shape.connections {
            let poster = Poster::clone(poster);
            if shape.batch > 1 {
                workers.spawn(new_worker().batch_posts(poster, shape.batch));
            } else {
                workers.spawn(new_worker().posts(poster));
            }
        }
    }
    for database in databases {
        let worker = new_worker();
        match (database, work) {
            (Database::Postgres(database), Work::Chain(link)) => {
                workers.spawn(worker.chained(database, link.clone()))
            }
            (Database::Postgres(database), Work::Apply(writes)) if shape.batch > 1 => {
                workers.spawn(worker.batches(database, shape.batch, *writes))
            }
            (database, _) => workers.spawn(worker.singles(database)),
        };
    }
    Loop { workers, closing: client.closing }
}

impl Loop {
    /// Waits for the workers, which end with the last message or an error.
    ///
    /// # Errors
    /// The first error of a worker.
    ///
    /// # Cancel safety
    /// Cancel safe: the workers keep running.
    pub(crate) async fn ended(&mut self) -> Result<()> {
        while let Some(ended) = self.workers.join_next().await {
            ended??;
        }
        Ok(())
    }

    /// Closes the client.
    ///
    /// # Errors
    /// If the client fails to close.
    ///
    /// # Cancel safety
    /// Dropping the future aborts the workers.
    pub(crate) async fn close(self) -> Result<()> {
        self.closing.await
    }
}

impl<D: Delivery> Worker<D> {
    /// Waits for one delivery and adds those already available, up to `max`. Returns none when the run is done.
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
