//! Per-broker inspection and cleanup of a run's queue.

#[cfg(feature = "kafka")]
mod kafka;
#[cfg(feature = "pulsar")]
mod pulsar;
#[cfg(feature = "rabbitmq")]
mod rabbitmq;
#[cfg(feature = "rocketmq")]
mod rocketmq;
#[cfg(feature = "sqlqueue")]
mod sqlqueue;

use async_trait::async_trait;

use crate::LabError;
use crate::context::RunContext;
use crate::program::Component;
use crate::resource::Resource;

/// Administers a run's queue without consuming from it.
#[async_trait]
pub(crate) trait BrokerAdmin: Send + Sync {
    /// The version that the server reports.
    async fn version(&self) -> String;

    async fn inspect(&self) -> Result<QueueState, LabError>;

    /// Whether other processes can write, which a frozen client can prevent only on a queue file.
    async fn is_writable(&self) -> bool {
        true
    }

    /// Deletes the run's resources. Missing ones are not an error.
    async fn remove(&self) -> Result<(), LabError>;

    /// The resources that may still exist.
    fn resources(&self) -> Vec<Resource>;
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct QueueState {
    /// The number of messages waiting for a consumer.
    pub(crate) ready: u64,
    /// Whether a consumer may hold more, including a crashed one that the broker has not yet noticed.
    pub(crate) held: bool,
}

/// The client library for a broker or database, with its digest.
pub(crate) fn client(product: &str) -> Component {
    match product {
        "rabbitmq" => Component::client(env!("AFTERCOMMIT_LAB_LAPIN"), env!("AFTERCOMMIT_LAB_LAPIN_SHA256")),
        #[cfg(feature = "kafka")]
        "kafka" => {
            let (_, library) = rdkafka::util::get_rdkafka_version();
            let version = format!("{} with librdkafka {library}", env!("AFTERCOMMIT_LAB_RDKAFKA"));
            Component::client(&version, env!("AFTERCOMMIT_LAB_RDKAFKA_SHA256"))
        }
        "pulsar" => Component::client(env!("AFTERCOMMIT_LAB_PULSAR"), env!("AFTERCOMMIT_LAB_PULSAR_SHA256")),
        "rocketmq" => Component::client(env!("AFTERCOMMIT_LAB_TONIC"), env!("AFTERCOMMIT_LAB_TONIC_SHA256")),
        _ => Component::client(env!("AFTERCOMMIT_LAB_SQLX"), env!("AFTERCOMMIT_LAB_SQLX_SHA256")),
    }
}

pub(crate) async fn admin(ctx: &RunContext) -> Result<Box<dyn BrokerAdmin>, LabError> {
    match ctx.product.as_str() {
        #[cfg(feature = "rabbitmq")]
        "rabbitmq" => Ok(Box::new(rabbitmq::Rabbit::open(ctx).await?)),
        #[cfg(feature = "kafka")]
        "kafka" => Ok(Box::new(kafka::Kafka::open(ctx).await?)),
        #[cfg(feature = "pulsar")]
        "pulsar" => Ok(Box::new(pulsar::Pulsar::open(ctx).await?)),
        #[cfg(feature = "rocketmq")]
        "rocketmq" => Ok(Box::new(rocketmq::RocketMq::open(ctx).await?)),
        #[cfg(feature = "sqlqueue")]
        "sqlqueue" => Ok(Box::new(sqlqueue::File::open(ctx).await?)),
        other => Err(LabError::Usage(format!("the lab does not support the broker {other:?}"))),
    }
}
