//! Reads the record of what is deployed.

use aftercommit_core::{Fault, StoreError, unless_inaccessible};
use aftercommit_inbox::deployment::{Deployment, DeploymentStore, Stage};

use crate::Admin;

impl Admin {
    /// Returns the subscriptions that have recorded their settings, sorted by consumer, broker and source. There are none if the
    /// store keeps no record, or the role cannot read it.
    ///
    /// # Errors
    /// [`StoreError`] if the query fails.
    ///
    /// # Cancel safety
    /// Cancel safe: it only reads.
    pub async fn deployments(&self) -> Result<Vec<Deployment>, StoreError> {
        let mut records = unless_inaccessible(async { self.deployment_store()?.all().await }.await)?;
        records.retain(|record| record.stage == Stage::Started);
        Ok(records)
    }

    pub(crate) fn deployment_store(&self) -> Result<&dyn DeploymentStore, StoreError> {
        let what = "this store records no deployments; implement or forward `ConsumerControl::deployments`";
        self.control.deployments().ok_or_else(|| StoreError::new(Fault::Schema, what))
    }
}
