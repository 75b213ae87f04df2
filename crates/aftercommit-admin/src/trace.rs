//! Everything that the database records about one id.

use aftercommit_core::StoreError;
use aftercommit_inbox::driver::admin::{InboxEntry, InboxFilter};
use aftercommit_inbox::driver::audit::{AuditEntry, AuditFilter};
use aftercommit_inbox::driver::dead_letters::Detail;
use aftercommit_outbox::admin::{OutboxEntry, OutboxFilter};

use crate::Admin;

const MAX_CHANGES: usize = 100;

/// The result of [`Admin::trace`]. Each part has its own result, so that one table's error does not hide the others.
#[derive(Debug)]
#[non_exhaustive]
pub struct Trace {
    /// The event, if it is scheduled.
    pub scheduled: Result<Vec<OutboxEntry>, StoreError>,
    /// The event, if it is in the outbox.
    pub outbox: Result<Vec<OutboxEntry>, StoreError>,
    /// Its rows in the failure table.
    pub stored: Result<Vec<Detail>, StoreError>,
    /// Its attempts, leases and inbox records.
    pub inbox: Result<Vec<InboxEntry>, StoreError>,
    /// The operators' changes that named or discarded it.
    pub changes: Result<Vec<AuditEntry>, StoreError>,
}

impl Admin {
    /// Looks an id up in every table. A table that a message leaves is read before the one that it enters, so that one that moves
    /// meanwhile is found. The time does not depend on the number of records.
    ///
    /// # Cancel safety
    /// Cancel safe: it only reads.
    pub async fn trace(&self, id: &str) -> Trace {
        let (mut event, mut changes) = (OutboxFilter::default(), AuditFilter::default());
        (event.id, changes.message_id) = (Some(id.to_owned()), Some(id.to_owned()));
        let ((scheduled, outbox), (stored, inbox), changes) = tokio::join!(
            async { (self.outbox.list_scheduled(&event, 1).await, self.outbox.list(&event, 1).await) },
            async { (self.stored_messages(None, id).await, self.inbox_entries(None, id).await) },
            self.control.changes(&changes, MAX_CHANGES),
        );
        Trace { scheduled, outbox, stored, inbox, changes }
    }

    /// Returns a message's entries in the inbox, the most recent first.
    ///
    /// # Errors
    /// [`StoreError`] if a query fails.
    ///
    /// # Cancel safety
    /// Cancel safe: it only reads.
    pub async fn inbox_entries(
        &self,
        consumer: Option<&str>,
        id: &str,
    ) -> Result<Vec<InboxEntry>, StoreError> {
        let mut filter = InboxFilter::default();
        (filter.consumer, filter.id) = (consumer.map(str::to_owned), Some(id.to_owned()));
        self.inbox.list(&filter, usize::MAX).await
    }
}
