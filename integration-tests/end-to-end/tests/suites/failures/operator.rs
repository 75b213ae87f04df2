//! Operator actions: deleting a queue or topic, and expiring leases.

use aftercommit_core::{BoxError, Destination};
use aftercommit_end_to_end::products::Product;
use aftercommit_end_to_end::until::TIMEOUT;
use sqlx::Connection as _;
use sqlx::sqlite::{SqliteConnectOptions, SqliteConnection};

use crate::setup::Setup;

impl Setup {
    pub(crate) async fn remove(&self, to: &Destination) -> Result<(), BoxError> {
        match self.product {
            Product::SqlQueue => {
                let mut file = self.file().await?;
                let sql = "DELETE FROM aftercommit_queue_queues WHERE name = ?1";
                sqlx::query(sql).bind(&to.routing_key).execute(&mut file).await?;
                file.close().await?;
            }
            Product::RabbitMq | Product::Classic => self.product.delete(&to.routing_key),
            Product::Kafka | Product::Pulsar | Product::RocketMq => self.product.delete(&to.name),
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
