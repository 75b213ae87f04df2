use sqlx::Connection as _;
use sqlx::postgres::PgConnection;

use super::client::Delivery;
use super::sql::{CLAIM, EFFECT};
use super::{CONSUMER, Database, Worker, mysql};
use crate::error::Result;

impl<D: Delivery> Worker<D> {
    /// One message per transaction. Each acknowledgement starts before the next message is received.
    pub(super) async fn singles(self, mut database: Database) -> Result<()> {
        while let Some(delivery) = self.receive(1).await?.pop() {
            match &mut database {
                Database::Postgres(database) => apply(database, &delivery).await?,
                Database::MySql(database) => mysql::apply(database, &delivery).await?,
            }
            delivery.confirm(&self.meter).await?;
        }
        Ok(())
    }
}

async fn apply(database: &mut PgConnection, delivery: &impl Delivery) -> Result<()> {
    let id = delivery.id()?;
    let mut transaction = database.begin().await?;
    let claim = sqlx::query(CLAIM).bind(CONSUMER).bind(id).execute(&mut *transaction).await?;
    if claim.rows_affected() == 0 {
        return Ok(transaction.rollback().await?);
    }
    sqlx::query(EFFECT).bind(id).bind(delivery.body()).execute(&mut *transaction).await?;
    Ok(transaction.commit().await?)
}
