//! Reads the facts, and ends the findings that only an operator can end.

use aftercommit_core::{Fault, StoreError};
use aftercommit_inbox::control::ConsumerControl;
use aftercommit_inbox::control::facts::{FactStore, RecordedLoss};

use super::fallback::{self, UNSUPPORTED};
use super::{Backlogs, Reports, Status};
use crate::{Admin, Recording};

pub(super) fn facts(control: Option<&dyn ConsumerControl>) -> Result<&dyn FactStore, StoreError> {
    control.and_then(ConsumerControl::facts).ok_or_else(|| StoreError::new(Fault::Schema, UNSUPPORTED))
}

impl Admin {
    /// Returns what needs attention. It reads every stored message and unpublished event.
    ///
    /// # Errors
    /// [`StoreError`] if the database is unavailable. A table that cannot be read is a finding.
    ///
    /// # Cancel safety
    /// Cancel safe: it only reads.
    pub async fn status(&self) -> Result<Status, StoreError> {
        let backlogs = self.backlogs().await?;
        Ok(Status::of(&self.reports().await?, &backlogs))
    }

    /// As [`FactStore::reports`].
    ///
    /// # Errors
    /// As [`status`](Self::status).
    ///
    /// # Cancel safety
    /// Cancel safe: it only reads.
    pub async fn reports(&self) -> Result<Reports, StoreError> {
        match self.control.facts() {
            Some(facts) => facts.reports().await,
            None => fallback::reports(self).await,
        }
    }

    /// As [`FactStore::backlogs`].
    ///
    /// # Errors
    /// As [`status`](Self::status).
    ///
    /// # Cancel safety
    /// Cancel safe: it only reads.
    pub async fn backlogs(&self) -> Result<Backlogs, StoreError> {
        match self.control.facts() {
            Some(facts) => facts.backlogs().await,
            None => fallback::backlogs(self).await,
        }
    }

    /// Acknowledges exactly these [losses](Reports::losses), and completes the recording. One that has grown since stays.
    ///
    /// # Errors
    /// [`StoreError`] if the statement fails.
    ///
    /// # Cancel safety
    /// As [`Recording::run`]. The change is atomic.
    pub async fn acknowledge(&self, losses: &[RecordedLoss], recording: Recording) -> Result<(), StoreError> {
        let count = |()| recording.set_changed(losses.len() as u64);
        recording.run(async { facts(Some(&*self.control))?.delete_losses(losses).await.map(count) }).await
    }

    /// Forgets the relays that are not running, completes the recording, and returns their number.
    ///
    /// # Errors
    /// [`StoreError`] if the statement fails.
    ///
    /// # Cancel safety
    /// As [`Recording::run`]. The change is atomic.
    pub async fn forget_relays(&self, recording: Recording) -> Result<u64, StoreError> {
        let count = |relays: &u64| recording.set_changed(*relays);
        recording.run(async { facts(Some(&*self.control))?.forget_relays().await.inspect(count) }).await
    }
}
