use sqlx::Connection as _;

use super::client::Delivery;
use super::sql::{CLAIM, EFFECT};
use super::{CONSUMER, Worker};
use crate::error::Result;

impl<D: Delivery> Worker<D> {
    /// One message per transaction. Each acknowledgement starts before the next message is received.
    pub(super) async fn singles(mut self) -> Result<()> {
        while let Some(delivery) = self.receive(1).await?.pop() {
            self.apply(&delivery).await?;
            delivery.confirm(&self.meter).await?;
        }
        Ok(())
    }

    async fn apply(&mut self, delivery: &D) -> Result<()> {
        let id = delivery.id()?;
        let mut transaction = self.database.begin().await?;
        let claim = sqlx::query(CLAIM).bind(CONSUMER).bind(id).execute(&mut *transaction).await?;
        if claim.rows_affected() == 0 {
            return Ok(transaction.rollback().await?);
        }
        sqlx::query(EFFECT).bind(id).bind(delivery.body()).execute(&mut *transaction).await?;
        Ok(transaction.commit().await?)
    }
}
