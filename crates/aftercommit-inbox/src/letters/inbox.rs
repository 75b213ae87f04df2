//! The inbox queries that a replay needs.

use std::time::Duration;

use aftercommit_core::{ConsumerName, MessageId, backoff};
use async_trait::async_trait;
use time::OffsetDateTime;
use tokio::time::sleep;

use crate::lane::transaction::has_record;
use crate::store::{Fault, InboxStore, Session as _, StoreError};

/// A type-erased inbox of one consumer.
#[async_trait]
pub(super) trait AnyInbox: Send + Sync {
    async fn check(&self) -> Result<(), StoreError>;
    async fn has_record(&self, id: &MessageId) -> Result<bool, StoreError>;
    async fn pruned_through(&self) -> Result<Option<OffsetDateTime>, StoreError>;
    /// Resets failures and starts, so that a replayed message has all its attempts.
    async fn reset_attempts(&self, id: &MessageId) -> Result<(), StoreError>;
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

    async fn try_has_record(&self, id: &MessageId) -> Result<bool, StoreError> {
        let mut session = self.store.open().await?;
        has_record(&mut session, &self.consumer, id).await.inspect_err(|_| session.discard())
    }

    async fn try_reset_attempts(&self, id: &MessageId) -> Result<(), StoreError> {
        self.store.open().await?.forget_attempts(&self.consumer, id).await
    }
}

#[async_trait]
impl<S: InboxStore> AnyInbox for StoreInbox<S> {
    async fn check(&self) -> Result<(), StoreError> {
        self.store.check().await
    }

    async fn has_record(&self, id: &MessageId) -> Result<bool, StoreError> {
        let mut conflicts = 0;
        loop {
            match self.try_has_record(id).await {
                Err(error) if wait_to_retry(&error, &mut conflicts).await => {}
                result => return result,
            }
        }
    }

    async fn pruned_through(&self) -> Result<Option<OffsetDateTime>, StoreError> {
        self.store.pruned_through(&self.consumer).await
    }

    async fn reset_attempts(&self, id: &MessageId) -> Result<(), StoreError> {
        let mut conflicts = 0;
        loop {
            match self.try_reset_attempts(id).await {
                Err(error) if wait_to_retry(&error, &mut conflicts).await => {}
                result => return result,
            }
        }
    }
}

/// Backs off after a conflict: a running consumer may be using the same rows or SQLite file.
async fn wait_to_retry(error: &StoreError, conflicts: &mut u32) -> bool {
    if error.fault() != Fault::Conflict || *conflicts >= MAX_CONFLICTS {
        return false;
    }
    sleep(backoff::delay(*conflicts, Duration::from_millis(10), Duration::from_secs(1))).await;
    *conflicts += 1;
    true
}
