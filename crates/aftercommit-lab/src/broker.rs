//! What differs between brokers: how the lab looks at a queue from outside, and how it removes it.

#[cfg(feature = "kafka")]
mod kafka;
#[cfg(feature = "pulsar")]
mod pulsar;
#[cfg(feature = "rabbitmq")]
mod rabbitmq;
#[cfg(feature = "sqlqueue")]
mod sqlqueue;

#[cfg(feature = "pulsar")]
pub(crate) use pulsar::Error as PulsarError;

use async_trait::async_trait;

use crate::LabError;
use crate::context::RunContext;
use crate::program::Component;
use crate::resource::Resource;

/// A run's queue, looked at by nobody who consumes.
#[async_trait]
pub(crate) trait BrokerAdmin: Send + Sync {
    /// What the server says it is.
    async fn version(&self) -> String;

    /// What is in the queue.
    async fn inspect(&self) -> Result<QueueState, LabError>;

    /// Whether other processes can write, which a frozen client can prevent only on a queue file.
    async fn is_writable(&self) -> bool {
        true
    }

    /// Removes what the run made. What is not there is removed already.
    async fn remove(&self) -> Result<(), LabError>;

    /// What the run made.
    fn resources(&self) -> Vec<Resource>;
}

/// What is in a queue.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct QueueState {
    /// Waits for a consumer.
    pub(crate) ready: u64,
    /// Whether somebody may hold more, also one who died and of whose death the broker has not heard.
    pub(crate) held: bool,
}

/// The client that talks to a product, with its digest.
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
        _ => Component::client(env!("AFTERCOMMIT_LAB_SQLX"), env!("AFTERCOMMIT_LAB_SQLX_SHA256")),
    }
}

/// Opens the view from outside.
pub(crate) async fn admin(ctx: &RunContext) -> Result<Box<dyn BrokerAdmin>, LabError> {
    match ctx.product.as_str() {
        #[cfg(feature = "rabbitmq")]
        "rabbitmq" => Ok(Box::new(rabbitmq::Rabbit::open(ctx).await?)),
        #[cfg(feature = "kafka")]
        "kafka" => Ok(Box::new(kafka::Kafka::open(ctx).await?)),
        #[cfg(feature = "pulsar")]
        "pulsar" => Ok(Box::new(pulsar::Pulsar::open(ctx).await?)),
        #[cfg(feature = "sqlqueue")]
        "sqlqueue" => Ok(Box::new(sqlqueue::File::open(ctx).await?)),
        other => Err(LabError::Usage(format!("the lab does not know the product {other:?}"))),
    }
}
