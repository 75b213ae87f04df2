//! What the consumer's inbox has to say of a message.

use std::time::Duration;

use aftercommit_core::{ConsumerName, MessageId, backoff};
use async_trait::async_trait;
use time::OffsetDateTime;
use tokio::time::sleep;

use crate::lane::transaction::is_known;
use crate::store::{Fault, InboxStore, Session as _, StoreError};

/// A store whose type nobody needs to know.
#[async_trait]
pub(super) trait Inbox: Send + Sync {
    async fn check(&self) -> Result<(), StoreError>;
    async fn knows(&self, id: &MessageId) -> Result<bool, StoreError>;
    async fn pruned_through(&self) -> Result<Option<OffsetDateTime>, StoreError>;
    /// Forgets failures and starts, so that a replay begins anew.
    async fn forget(&self, id: &MessageId) -> Result<(), StoreError>;
}

pub(super) struct Asked<S> {
    store: S,
    consumer: ConsumerName,
}

/// How often a conflict is waited out: about 10 s in all.
const TRIES: u32 = 16;

impl<S: InboxStore> Asked<S> {
    pub(super) const fn new(store: S, consumer: ConsumerName) -> Self {
        Self { store, consumer }
    }

    async fn look(&self, id: &MessageId) -> Result<bool, StoreError> {
        let mut seat = Some(self.store.open().await?);
        is_known::<S>(&mut seat, &self.consumer, id).await
    }

    async fn clear(&self, id: &MessageId) -> Result<(), StoreError> {
        self.store.open().await?.forget_attempts(&self.consumer, id).await
    }
}

#[async_trait]
impl<S: InboxStore> Inbox for Asked<S> {
    async fn check(&self) -> Result<(), StoreError> {
        self.store.check().await
    }

    async fn knows(&self, id: &MessageId) -> Result<bool, StoreError> {
        let mut conflicts = 0;
        loop {
            match self.look(id).await {
                Err(error) if may_go_on(&error, &mut conflicts).await => {}
                answered => return answered,
            }
        }
    }

    async fn pruned_through(&self) -> Result<Option<OffsetDateTime>, StoreError> {
        self.store.pruned_through(&self.consumer).await
    }

    async fn forget(&self, id: &MessageId) -> Result<(), StoreError> {
        let mut conflicts = 0;
        loop {
            match self.clear(id).await {
                Err(error) if may_go_on(&error, &mut conflicts).await => {}
                answered => return answered,
            }
        }
    }
}

/// Waits a moment for the consumer, which may be at work on the same rows or the same file.
async fn may_go_on(error: &StoreError, conflicts: &mut u32) -> bool {
    if error.fault() != Fault::Conflict || *conflicts >= TRIES {
        return false;
    }
    sleep(backoff::delay(*conflicts, Duration::from_millis(10), Duration::from_secs(1))).await;
    *conflicts += 1;
    true
}
