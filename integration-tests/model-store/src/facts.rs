//! Losses.

use aftercommit_core::facts::Loss;
use aftercommit_core::{ConsumerName, Fault, StoreError};
use aftercommit_inbox::control::facts::{Backlogs, FactStore, RecordedLoss, Reports, Side};
use async_trait::async_trait;

use crate::engine::Engine;
use crate::store::Tables;

fn not_modelled<T>() -> Result<T, StoreError> {
    Err(StoreError::new(Fault::Schema, "the model keeps no facts but losses"))
}

#[async_trait]
impl FactStore for Tables {
    async fn check(&self, _: Side) -> Result<(), StoreError> {
        self.0.check_tables().await
    }

    async fn reports(&self) -> Result<Reports, StoreError> {
        let read = |db: &Engine| {
            let mut reports = Reports::new(db.now());
            reports.losses = Ok(db.losses.iter().map(|(_, row)| row.clone()).collect());
            reports
        };
        self.0.read("reading losses", read).await
    }

    async fn backlogs(&self) -> Result<Backlogs, StoreError> {
        not_modelled()
    }

    async fn record_losses(
        &self,
        consumer: &ConsumerName,
        source: &str,
        losses: &[Loss],
    ) -> Result<(), StoreError> {
        let (consumer, source, losses) = (consumer.to_string(), source.to_owned(), losses.to_vec());
        let record = move |db: &mut Engine| {
            losses.iter().try_for_each(|loss| {
                let key = ([&consumer, &source, &loss.partition].map(String::clone), loss.offsets.start);
                let first = RecordedLoss::new(consumer.clone(), source.clone(), loss.clone(), Some(db.now()));
                db.losses.upsert(&key, first, |row| {
                    row.loss.offsets.end = row.loss.offsets.end.max(loss.offsets.end)
                })
            })
        };
        self.0.change_durably("recording a loss", record).await
    }

    async fn delete_losses(&self, losses: &[RecordedLoss]) -> Result<(), StoreError> {
        let losses = losses.to_vec();
        let delete = move |db: &mut Engine| db.losses.delete_where(|_, row| losses.contains(row));
        self.0.change_durably("acknowledging losses", delete).await
    }

    async fn forget_source(&self, _: &ConsumerName, _: &str) -> Result<(), StoreError> {
        not_modelled()
    }

    async fn forget_relays(&self) -> Result<u64, StoreError> {
        not_modelled()
    }
}
