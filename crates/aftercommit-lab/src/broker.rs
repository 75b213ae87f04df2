//! Per-broker inspection and cleanup of a run's queue.

#[cfg(feature = "kafka")]
mod kafka;
#[cfg(feature = "pgqueue")]
mod pgqueue;
#[cfg(feature = "pulsar")]
mod pulsar;
#[cfg(feature = "rabbitmq")]
mod rabbitmq;
#[cfg(feature = "rocketmq")]
mod rocketmq;
#[cfg(feature = "sqlqueue")]
mod sqlqueue;

use aftercommit_diagnostics::command::CommandError;
use async_trait::async_trait;

use crate::context::RunContext;
use crate::program::Component;
use crate::resource::Resource;
use crate::urls;

/// Administers a run's queue without consuming from it.
#[async_trait]
pub(crate) trait BrokerAdmin: Send + Sync {
    /// The version that the server reports.
    async fn version(&self) -> String;

    async fn inspect(&self) -> Result<QueueState, CommandError>;

    /// Whether other processes can write, which a frozen client can prevent only on a queue file.
    async fn is_writable(&self) -> bool {
        true
    }

    /// Deletes the run's resources. Missing ones are not an error.
    async fn remove(&self) -> Result<(), CommandError>;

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

/// Defines the lookups from one table. `client` is a variable from `build.rs`, and `url` sets a run's own values of the `reserved` keys.
macro_rules! brokers {
    ($($name:literal => $admin:ty { client: $client:literal $(, url: $url:path, reserved: $keys:expr)? },)+) => {
        pub(crate) async fn admin(ctx: &RunContext) -> Result<Box<dyn BrokerAdmin>, CommandError> {
            match ctx.product.as_str() {
                $(#[cfg(feature = $name)] $name => Ok(Box::new(<$admin>::open(ctx).await?)),)+
                other => Err(CommandError::Usage(format!("the lab does not support the broker {other:?}"))),
            }
        }

        /// The client library for a broker or database, with its digest.
        pub(crate) fn client(product: &str) -> Component {
            let client = match product {
                $($name => Component::client(env!($client), env!(concat!($client, "_SHA256"))),)+
                _ => Component::client(env!("AFTERCOMMIT_LAB_SQLX"), env!("AFTERCOMMIT_LAB_SQLX_SHA256")),
            };
            #[cfg(feature = "kafka")]
            if product == "kafka" {
                let (_, library) = rdkafka::util::get_rdkafka_version();
                return Component { version: format!("{} with librdkafka {library}", client.version), ..client };
            }
            client
        }

        pub(crate) fn run_url(product: &str, url: &str, partitions: u32) -> String {
            match product { $($($name => $url(url, partitions),)?)+ _ => url.to_owned() }
        }

        pub(crate) fn reserved_keys(product: &str) -> &'static [&'static str] {
            match product { $($($name => &$keys,)?)+ _ => &[] }
        }
    };
}

brokers! {
    "sqlqueue" => sqlqueue::File { client: "AFTERCOMMIT_LAB_SQLX" },
    "pgqueue" => pgqueue::Tables { client: "AFTERCOMMIT_LAB_SQLX", url: urls::pgqueue_run_url, reserved: ["visibility"] },
    "rabbitmq" => rabbitmq::Rabbit { client: "AFTERCOMMIT_LAB_LAPIN" },
    "kafka" => kafka::Kafka {
        client: "AFTERCOMMIT_LAB_RDKAFKA", url: urls::kafka_run_url, reserved: ["group", "group_instance_id", "partitions", "start"]
    },
    "pulsar" => pulsar::Pulsar {
        client: "AFTERCOMMIT_LAB_PULSAR", url: urls::pulsar_run_url, reserved: ["subscription", "partitions"]
    },
    "rocketmq" => rocketmq::RocketMq {
        client: "AFTERCOMMIT_LAB_TONIC", url: urls::rocketmq_run_url, reserved: ["group", "fifo", "queues", "tags"]
    },
}
