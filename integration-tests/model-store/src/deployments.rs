//! The record of deployments. Rebuilds are not modelled.

use aftercommit_core::{ConsumerName, Fault, MessageId, StoreError};
use aftercommit_inbox::deployment::{Deployment, DeploymentStore};
use async_trait::async_trait;

use crate::engine::Engine;
use crate::store::Tables;

fn key_of(deployment: &Deployment) -> [String; 3] {
    [deployment.consumer.clone(), deployment.broker.clone(), deployment.source.clone()]
}

#[async_trait]
impl DeploymentStore for Tables {
    async fn all(&self) -> Result<Vec<Deployment>, StoreError> {
        self.0
            .read("reading the deployments", |db| db.deployments.iter().map(|(_, row)| row.clone()).collect())
            .await
    }

    async fn add(&self, deployment: &Deployment) -> Result<(), StoreError> {
        let row = deployment.clone();
        let add = move |db: &mut Engine| db.deployments.upsert(&key_of(&row), row.clone(), |_| ());
        self.0.change_durably("recording a deployment", add).await
    }

    async fn replace(&self, deployment: &Deployment) -> Result<(), StoreError> {
        let row = deployment.clone();
        let replace = move |db: &mut Engine| db.deployments.put(&key_of(&row), row.clone());
        self.0.change_durably("recording a deployment", replace).await
    }

    async fn forget(&self, deployment: &Deployment) -> Result<(), StoreError> {
        let key = key_of(deployment);
        self.0
            .change_durably("forgetting a deployment", move |db: &mut Engine| db.deployments.delete(&key))
            .await
    }

    async fn begin_rebuild(
        &self,
        _: &ConsumerName,
        _: &[String],
        _: u64,
        _: &(dyn Fn(u64) + Sync),
    ) -> Result<u64, StoreError> {
        Err(StoreError::new(Fault::Schema, "the model has no tables of the application to rebuild"))
    }

    async fn is_rebuilding(&self, _: &ConsumerName) -> Result<bool, StoreError> {
        self.0.read("looking for a rebuild", |_| false).await
    }

    async fn ids_to_rebuild(&self, _: &ConsumerName, _: &[&MessageId]) -> Result<Vec<String>, StoreError> {
        Ok(Vec::new())
    }

    async fn delete_rebuilt_ids(&self, _: &ConsumerName) -> Result<usize, StoreError> {
        Ok(0)
    }
}
