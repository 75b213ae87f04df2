use sqlx::Connection as _;

use super::sql::{CLAIM, EFFECT};
use super::wire::Delivery;
use super::{CONSUMER, Worker};
use crate::error::Result;

impl<D: Delivery> Worker<D> {
    /// One message per transaction, its confirmation begun before the next is taken.
    pub(super) async fn singles(mut self) -> Result<()> {
        while let Some(delivery) = self.receive(1).await?.pop() {
            self.apply(&delivery).await?;
            delivery.confirm(&self.meter).await?;
        }
        Ok(())
    }

    async fn apply(&mut self, delivery: &D) -> Result<()> {
        let id = delivery.id()?;
        let mut transaction = self.database.begin_with(self.safety.begin()).await?;
        let claimed: Vec<String> =
            sqlx::query_scalar(CLAIM).bind(CONSUMER).bind(&[id][..]).fetch_all(&mut *transaction).await?;
        if claimed.is_empty() {
            return Ok(transaction.rollback().await?);
        }
        sqlx::query(EFFECT).bind(id).bind(delivery.body()).execute(&mut *transaction).await?;
        self.safety.prove(&mut transaction, &[id]).await?;
        Ok(transaction.commit().await?)
    }
}
