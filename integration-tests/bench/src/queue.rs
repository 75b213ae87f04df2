//! Fills, verifies and removes a run's queue with the broker's own client, independently of aftercommit.

mod kafka;
mod offset_commits;
mod pulsar;
mod rabbitmq;
mod rocketmq;

use std::collections::HashSet;
use std::time::Duration;

use async_trait::async_trait;
use futures_util::StreamExt as _;
use futures_util::stream::BoxStream;
use tokio::time::timeout;

use crate::error::{Error, Result};
use crate::target::{Product, Target};

/// One run's own queue or topic.
#[async_trait]
pub(crate) trait Queue: Send + Sync {
    /// Creates the queue for a baseline or a relay. aftercommit's consumer declares its own.
    async fn declare(&self) -> Result<()>;

    /// Publishes the message with this number and waits for the confirm.
    async fn publish(&self, number: u32) -> Result<()>;

    /// Called just before a run.
    async fn mark(&mut self) -> Result<()> {
        Ok(())
    }

    /// Checks that the broker has all acknowledgements, while the consumer is still connected.
    async fn check_acknowledged(&self) -> Result<()>;

    /// Checks the acknowledgements after the consumer has closed. Fails if more are lost than the broker may lose.
    ///
    /// By default that is none: a running broker never loses an acknowledgement that it has confirmed.
    async fn check_closed(&self, _prefetch: u16) -> Result<AckStats> {
        self.check_acknowledged().await?;
        Ok(AckStats::default())
    }

    /// The ids of all messages, from the first. The queue cannot be consumed afterwards.
    async fn ids(&self) -> Result<BoxStream<'_, Result<String>>>;

    /// Removes the queue, and the dead-letter queue if there is one.
    async fn remove(self: Box<Self>, dead_letters: Option<String>) -> Result<()>;
}

/// What the broker recorded of a run's acknowledgements.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct AckStats {
    /// Acknowledgements lost when the connection closed.
    pub(crate) lost: u32,
    /// The number of offset commits, on Kafka.
    pub(crate) offset_commits: Option<u32>,
}

impl AckStats {
    pub(crate) fn and(self, other: Self) -> Self {
        let commits = self.offset_commits.zip(other.offset_commits);
        Self { lost: self.lost + other.lost, offset_commits: commits.map(|(a, b)| a + b) }
    }
}

/// Connects to the broker.
pub(crate) async fn open(target: &Target, name: &str) -> Result<Box<dyn Queue>> {
    Ok(match target.product {
        Product::RabbitMq => Box::new(rabbitmq::Durable::open(target, name).await?),
        Product::Kafka => Box::new(kafka::Topic::open(target, name)?),
        Product::Pulsar => Box::new(pulsar::Topic::open(target, name).await?),
        Product::RocketMq => Box::new(rocketmq::Topic::open(target, name)?),
        Product::Postgres => return Err(Error::new("the PostgreSQL broker has no independent client")),
    })
}

/// Reads until it has seen `wanted` distinct ids, and returns them in order.
pub(crate) async fn distinct_ids(queue: &dyn Queue, wanted: u32) -> Result<Vec<String>> {
    const TIMEOUT: Duration = Duration::from_secs(60);
    let (mut ids, mut seen, mut found) = (queue.ids().await?, HashSet::new(), Vec::new());
    while found.len() < wanted as usize {
        match timeout(TIMEOUT, ids.next()).await {
            Ok(Some(id)) => found.extend(Some(id?).filter(|id| seen.insert(id.clone()))),
            Ok(None) | Err(_) => {
                return Err(Error::new(format!(
                    "published {wanted} messages but found only {}",
                    found.len()
                )));
            }
        }
    }
    Ok(found)
}
