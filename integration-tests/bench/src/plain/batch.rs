use std::collections::HashSet;

use futures_util::future::try_join_all;
use sqlx::Connection as _;
use sqlx::postgres::PgConnection;

use super::client::Delivery;
use super::sql::{CLAIMS, EFFECT, EFFECTS};
use super::{CONSUMER, Worker, Writes};
use crate::error::Result;

impl<D: Delivery> Worker<D> {
    /// One transaction for up to `max` messages with one claim, then an acknowledgement for each.
    pub(super) async fn batches(self, mut database: PgConnection, max: usize, writes: Writes) -> Result<()> {
        loop {
            let deliveries = self.receive(max).await?;
            if deliveries.is_empty() {
                return Ok(());
            }
            Self::apply_all(&mut database, &deliveries, writes).await?;
            try_join_all(deliveries.iter().map(|delivery| delivery.confirm(&self.meter))).await?;
        }
    }

    async fn apply_all(database: &mut PgConnection, deliveries: &[D], writes: Writes) -> Result<()> {
        let mut all = deliveries.iter().map(D::id).collect::<Result<Vec<_>>>()?;
        all.sort_unstable();
        let mut transaction = database.begin().await?;
        let claimed: Vec<String> =
            sqlx::query_scalar(CLAIMS).bind(CONSUMER).bind(&all).fetch_all(&mut *transaction).await?;
        let inserted: HashSet<&str> = claimed.iter().map(String::as_str).collect();
        let (mut ids, mut bodies) = (Vec::with_capacity(inserted.len()), Vec::with_capacity(inserted.len()));
        for delivery in deliveries {
            let id = delivery.id()?;
            if inserted.contains(id) {
                ids.push(id);
                bodies.push(delivery.body());
            }
        }
        if ids.is_empty() {
            return Ok(transaction.rollback().await?);
        }
        if writes == Writes::SetBased {
            sqlx::query(EFFECTS).bind(&ids).bind(&bodies).execute(&mut *transaction).await?;
        } else {
            for (id, body) in ids.into_iter().zip(bodies) {
                sqlx::query(EFFECT).bind(id).bind(body).execute(&mut *transaction).await?;
            }
        }
        Ok(transaction.commit().await?)
    }
}
