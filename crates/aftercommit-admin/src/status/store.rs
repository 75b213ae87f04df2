//! Reads the facts, and ends the findings that only an operator can end.

use aftercommit_core::StoreError;
use aftercommit_inbox::driver::control::facts::RecordedLoss;

use super::{Backlogs, Reports, Status};
use crate::recording::Recording;
use crate::{Admin, Role};

impl Admin {
    /// Returns what needs attention. It reads every stored message and unpublished event.
    ///
    /// # Errors
    /// As [`check`](Self::check) for a reader, or if the database is unavailable. A table that cannot be read later is a finding.
    ///
    /// # Cancel safety
    /// Cancel safe: it only reads.
    pub async fn status(&self) -> Result<Status, StoreError> {
        self.check(Role::Reader).await?;
        let backlogs = self.backlogs().await?;
        Ok(Status::of(&self.reports().await?, &backlogs))
    }

    /// As [`ConsumerControl::reports`](aftercommit_inbox::driver::control::ConsumerControl::reports).
    ///
    /// # Errors
    /// [`StoreError`] if the database is unavailable.
    ///
    /// # Cancel safety
    /// Cancel safe: it only reads.
    pub async fn reports(&self) -> Result<Reports, StoreError> {
        self.control.reports().await
    }

    /// As [`ConsumerControl::backlogs`](aftercommit_inbox::driver::control::ConsumerControl::backlogs).
    ///
    /// # Errors
    /// [`StoreError`] if the database is unavailable.
    ///
    /// # Cancel safety
    /// Cancel safe: it only reads.
    pub async fn backlogs(&self) -> Result<Backlogs, StoreError> {
        self.control.backlogs().await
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
        recording.run(async { self.control.delete_losses(losses).await.map(count) }).await
    }

    /// Deletes the record of a recurring event, completes the recording, and returns whether it had one. A relay that still declares
    /// it records it again, without the occurrences that it has missed.
    ///
    /// # Errors
    /// [`StoreError`] if the statement fails.
    ///
    /// # Cancel safety
    /// As [`Recording::run`]. The change is atomic.
    pub async fn forget_recurring(&self, name: &str, recording: Recording) -> Result<bool, StoreError> {
        let count = |has_existed: &bool| recording.set_changed(u64::from(*has_existed));
        recording.run(async { self.outbox.forget_recurring(name).await.inspect(count) }).await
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
        recording.run(async { self.control.forget_relays().await.inspect(count) }).await
    }
}
