//! Settling one delivery with the token of its claim.

use std::sync::Arc;
use std::time::Duration;

use aftercommit_core::driver::budget::Charge;
use aftercommit_core::{Acker, Redelivery, SettleError, Settled};
use async_trait::async_trait;

use crate::leases::{Held, Leases};
use crate::storage::QueueStorage;

/// The maximum redelivery delay.
pub(crate) const LONGEST_DELAY: Duration = Duration::from_secs(365 * 24 * 3600);

const LOST: &str = "the lease has expired";
const CLOSED: &str = "the source was closed";

/// Settles one delivery. If it is dropped unused, its lease is no longer renewed, and the message is redelivered when
/// that expires.
pub(crate) struct QueueAcker {
    held: Held,
    leases: Arc<Leases>,
    storage: Arc<dyn QueueStorage>,
    _charge: Charge,
}

impl QueueAcker {
    pub(crate) const fn new(
        held: Held,
        leases: Arc<Leases>,
        storage: Arc<dyn QueueStorage>,
        charge: Charge,
    ) -> Self {
        Self { held, leases, storage, _charge: charge }
    }

    fn is_ours(&self) -> Result<(), SettleError> {
        if self.leases.is_closed() {
            return Err(SettleError::lost(CLOSED));
        }
        if self.held.is_lost() { Err(SettleError::lost(LOST)) } else { Ok(()) }
    }

    /// The table decides ownership: an expired lease that no other source has claimed is still held.
    fn settled(&self, is_held: bool) -> Result<Settled, SettleError> {
        self.leases.remove(self.held.lease());
        if is_held { Ok(Settled::Confirmed) } else { Err(SettleError::lost(LOST)) }
    }
}

#[async_trait]
impl Acker for QueueAcker {
    async fn ack(self: Box<Self>) -> Result<Settled, SettleError> {
        self.is_ours()?;
        let is_held = self.storage.ack(self.held.lease()).await.map_err(SettleError::Backend)?;
        self.settled(is_held)
    }

    async fn give_back(self: Box<Self>, when: Redelivery) -> Result<Settled, SettleError> {
        let after = match when {
            Redelivery::Now => None,
            Redelivery::After(delay) if delay > LONGEST_DELAY => {
                return Err(SettleError::Unsupported {
                    product: self.storage.product(),
                    request: format!("delay a message for {delay:?}; the maximum is {LONGEST_DELAY:?}"),
                });
            }
            // Rounded up, so that the message is never early.
            Redelivery::After(delay) => Some(delay + Duration::from_millis(1)),
        };
        self.is_ours()?;
        let is_held =
            self.storage.release(vec![self.held.lease()], after).await.map_err(SettleError::Backend)?;
        self.settled(is_held)
    }

    fn is_lost(&self) -> bool {
        self.is_ours().is_err()
    }
}

impl Drop for QueueAcker {
    fn drop(&mut self) {
        // Has no effect after a settlement.
        self.leases.abandon(self.held.lease());
    }
}
