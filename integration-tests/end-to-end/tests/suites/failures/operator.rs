//! Operator actions: deleting a queue or topic, and expiring leases.

use std::time::Duration;

use aftercommit_core::{BoxError, Destination};
use aftercommit_end_to_end::products::Product;
use aftercommit_end_to_end::until::TIMEOUT;
use lapin::options::QueueDeleteOptions;
use lapin::{Connection, ConnectionProperties};
use sqlx::Connection as _;
use sqlx::sqlite::{SqliteConnectOptions, SqliteConnection};
use test_servers::services::{kafka, pulsar, rocketmq};
use tokio::task::spawn_blocking;

use super::fixture::Setup;

impl Setup {
    pub(crate) async fn remove(&self, to: &Destination) -> Result<(), BoxError> {
        match self.product {
            Product::SqlQueue => {
                let mut file = self.file().await?;
                let sql = "DELETE FROM aftercommit_queue_queues WHERE name = ?1";
                sqlx::query(sql).bind(&to.routing_key).execute(&mut file).await?;
                file.close().await?;
            }
            Product::RabbitMq | Product::Classic => {
                let url = self.url.split('?').next().unwrap_or_default();
                let connection = Connection::connect(url, ConnectionProperties::default()).await?;
                let channel = connection.create_channel().await?;
                channel.queue_delete((&*to.routing_key).into(), QueueDeleteOptions::default()).await?;
                connection.close(200, "".into()).await?;
            }
            Product::Kafka => {
                let topic = to.name.clone();
                let delete = move || {
                    kafka::Operator::at(&kafka::bootstrap()?, Duration::from_secs(60))?.delete_topic(&topic)
                };
                spawn_blocking(delete).await??;
            }
            Product::Pulsar => {
                let (operator, topic) = (pulsar::operator()?, to.name.clone());
                spawn_blocking(move || operator.delete_topic(&topic)).await??;
            }
            Product::RocketMq => {
                let (operator, topic) = (rocketmq::operator()?, to.name.replace('.', "--"));
                spawn_blocking(move || operator.delete_topic(&topic)).await??;
            }
        }
        Ok(())
    }

    /// Expires sqlqueue's leases. RocketMQ's cannot be expired early, and other brokers detect dead consumers.
    pub(crate) async fn expire_leases(&self) -> Result<(), BoxError> {
        if self.product == Product::SqlQueue {
            let mut file = self.file().await?;
            let sql =
                "UPDATE aftercommit_queue_messages SET visible_at = 0, token = NULL WHERE token IS NOT NULL";
            sqlx::query(sql).execute(&mut file).await?;
            file.close().await?;
        }
        Ok(())
    }

    async fn file(&self) -> Result<SqliteConnection, BoxError> {
        let config = aftercommit_sqlqueue::Config::new(&self.url)?;
        let file = SqliteConnectOptions::new().filename(config.path());
        Ok(SqliteConnection::connect_with(&file.busy_timeout(TIMEOUT)).await?)
    }
}
