//! The record of deployments, and the ids to rebuild.

use aftercommit_core::{ConsumerName, Fault, StoreError};
use aftercommit_inbox::driver::deployment::Deployment;

use crate::engine::Engine;
use crate::error::Executed;
use crate::failures::table;
use crate::store::ModelStore;

pub(crate) fn key_of(deployment: &Deployment) -> [String; 3] {
    [deployment.consumer.clone(), deployment.broker.clone(), deployment.source.clone()]
}

pub(crate) fn all(db: &Engine) -> Vec<Deployment> {
    db.deployments.iter().map(|(_, row)| row.clone()).collect()
}

pub(crate) async fn begin_rebuild(
    store: &ModelStore,
    consumer: &ConsumerName,
    tables: &[String],
    max_records: u64,
) -> Result<u64, StoreError> {
    const CALL: &str = "beginning a rebuild";
    if let Some(table) = tables.first() {
        return Err(StoreError::new(Fault::Schema, format!("{CALL} failed: table {table} does not exist")));
    }
    let mut session = store.session().await?;
    let name = consumer.clone();
    let records = session.write(CALL, move |db| reset(db, &name)).await?;
    if records > max_records {
        let what =
            format!("{consumer} has handled more messages than the {max_records} that its sources keep");
        return Err(StoreError::new(Fault::Refused, what));
    }
    session.commit_durably(CALL).await.map(|()| records)
}

/// Deletes the consumer's state, turns its inbox records into ids to rebuild, and returns their number.
fn reset(db: &mut Engine, consumer: &ConsumerName) -> Executed<u64> {
    for id in db.failures.keys_where(|_, row| row.consumer == *consumer) {
        table::delete_if(db, id, |_| true)?;
    }
    db.keys.delete_where(|_, key| key.consumer == *consumer)?;
    db.attempts.delete_where(|(name, _), _| name == consumer)?;
    db.sequences.delete_where(|(name, _), _| name == consumer)?;
    let records = db.records.keys_where(|(name, _), _| name == consumer);
    for key in &records {
        db.rebuilds.put(key, ())?;
        db.records.delete(key)?;
    }
    Ok(records.len() as u64)
}

pub(crate) fn delete_rebuilt_ids(db: &mut Engine, consumer: &ConsumerName) -> Executed<usize> {
    let rebuilt = db.rebuilds.keys_where(|key, ()| key.0 == *consumer && db.records.contains(key));
    for key in &rebuilt {
        db.rebuilds.delete(key)?;
    }
    Ok(rebuilt.len())
}
