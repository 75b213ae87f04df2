//! A baseline handler in a chain. It publishes directly after its commit, so a crash between the two would lose the event.

use std::sync::Arc;
use std::time::Instant;

use sqlx::Connection as _;
use sqlx::postgres::PgConnection;
use tokio::sync::mpsc::UnboundedSender;

use super::client::Delivery;
use super::sql::{CLAIM, EFFECT};
use super::{CONSUMER, Worker};
use crate::error::{Error, Result};
use crate::fixture::Fixture;
use crate::payload;

/// A handler's place in a chain.
#[derive(Clone)]
pub(crate) enum Link {
    /// It publishes the message with the next number to this fixture's queue.
    Before(Arc<Fixture>),
    /// It reports the time at which its business write returned.
    Last(UnboundedSender<Instant>),
}

impl<D: Delivery> Worker<D> {
    /// BEGIN, claim, business write, COMMIT, publish, acknowledge.
    pub(super) async fn chained(self, mut database: PgConnection, link: Link) -> Result<()> {
        while let Some(delivery) = self.receive(1).await?.pop() {
            handle(&mut database, &delivery, &link).await?;
            delivery.confirm(&self.meter).await?;
        }
        Ok(())
    }
}

async fn handle(database: &mut PgConnection, delivery: &impl Delivery, link: &Link) -> Result<()> {
    let id = delivery.id()?;
    let number = payload::number(id).ok_or_else(|| Error::new("received a message with an unknown id"))?;
    let mut transaction = database.begin().await?;
    let claim = sqlx::query(CLAIM).bind(CONSUMER).bind(id).execute(&mut *transaction).await?;
    if claim.rows_affected() == 0 {
        return Ok(transaction.rollback().await?);
    }
    sqlx::query(EFFECT).bind(id).bind(delivery.body()).execute(&mut *transaction).await?;
    match link {
        Link::Before(next) => {
            transaction.commit().await?;
            next.publish(number + 1).await
        }
        Link::Last(arrivals) => {
            arrivals.send(Instant::now())?;
            Ok(transaction.commit().await?)
        }
    }
}
