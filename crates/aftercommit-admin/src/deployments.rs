//! Reads the record of what is deployed.

use aftercommit_core::StoreError;
use aftercommit_inbox::driver::deployment::{Deployment, Stage};

use crate::Admin;

impl Admin {
    /// Returns the subscriptions that have recorded their settings, sorted by consumer, broker and source.
    ///
    /// # Errors
    /// [`StoreError`] if the query fails.
    ///
    /// # Cancel safety
    /// Cancel safe: it only reads.
    pub async fn deployments(&self) -> Result<Vec<Deployment>, StoreError> {
        let mut records = self.control.deployments().await?;
        records.retain(|record| record.stage == Stage::Started);
        Ok(records)
    }
}
