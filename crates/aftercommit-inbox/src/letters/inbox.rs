//! The inbox queries that a replay needs.

use std::collections::HashSet;
use std::time::Duration;

use aftercommit_core::{ConsumerName, MessageId, backoff};
use async_trait::async_trait;
use time::OffsetDateTime;
use tokio::time::sleep;

use crate::store::{Fault, InboxStore, Session as _, StoreError};

/// A type-erased inbox of one consumer. Ids must be sorted and distinct.
#[async_trait]
pub(super) trait AnyInbox: Send + Sync {
    async fn check(&self) -> Result<(), StoreError>;
    /// The ids that have an inbox record.
    async fn handled(&self, ids: &[&MessageId]) -> Result<HashSet<MessageId>, StoreError>;
    async fn pruned_through(&self) -> Result<Option<OffsetDateTime>, StoreError>;
    /// Resets failures and starts, so that a replayed message has all its attempts.
    async fn reset_attempts(&self, ids: &[&MessageId]) -> Result<(), StoreError>;
    /// Deletes the attempts and leases of discarded messages.
    async fn forget(&self, ids: &[&MessageId]) -> Result<(), StoreError>;
}

pub(super) struct StoreInbox<S> {
    store: S,
    consumer: ConsumerName,
}

/// How often a conflict is retried; the backoff totals about 10 s.
const MAX_CONFLICTS: u32 = 16;

impl<S: InboxStore> StoreInbox<S> {
    pub(super) const fn new(store: S, consumer: ConsumerName) -> Self {
        Self { store, consumer }
    }
}

#[async_trait]
impl<S: InboxStore> AnyInbox for StoreInbox<S> {
    async fn check(&self) -> Result<(), StoreError> {
        self.store.check().await
    }

    async fn handled(&self, ids: &[&MessageId]) -> Result<HashSet<MessageId>, StoreError> {
        let found = query(ids, || async {
            let mut session = self.store.open().await?;
            session.has_records(&self.consumer, ids).await.inspect_err(|_| session.discard())
        });
        let found = found.await?;
        Ok(ids.iter().zip(found).filter(|(_, is_found)| *is_found).map(|(id, _)| (*id).clone()).collect())
    }

    async fn pruned_through(&self) -> Result<Option<OffsetDateTime>, StoreError> {
        self.store.pruned_through(&self.consumer).await
    }

    async fn reset_attempts(&self, ids: &[&MessageId]) -> Result<(), StoreError> {
        query(ids, || async { self.store.open().await?.forget_attempts_of(&self.consumer, ids).await }).await
    }

    async fn forget(&self, ids: &[&MessageId]) -> Result<(), StoreError> {
        self.reset_attempts(ids).await?;
        let Some(admin) = self.store.failure_admin() else { return Ok(()) };
        query(ids, || admin.forget_leases(&self.consumer, ids)).await
    }
}

/// Runs a query about `ids`, if there are any. Retries a conflict: a running consumer may be using the same rows or SQLite file.
async fn query<T: Default, F: Future<Output = Result<T, StoreError>>>(
    ids: &[&MessageId],
    run: impl Fn() -> F,
) -> Result<T, StoreError> {
    if ids.is_empty() {
        return Ok(T::default());
    }
    for conflicts in 0..MAX_CONFLICTS {
        match run().await {
            Err(error) if error.fault() == Fault::Conflict => {}
            result => return result,
        }
        sleep(backoff::delay(conflicts, Duration::from_millis(10), Duration::from_secs(1))).await;
    }
    run().await
}
