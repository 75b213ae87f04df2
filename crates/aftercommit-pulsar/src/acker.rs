//! Settling one delivery of the subscription it came over.

use std::sync::Arc;

use aftercommit_core::{Acker, Redelivery, SettleError, Settled};
use async_trait::async_trait;

use crate::error::PRODUCT;
use crate::source::{DeliveryBuffer, Item};

const LOST: &str = "its subscription was lost";

/// The right to settle one delivery.
pub(crate) struct PulsarAcker {
    item: Item,
    buffer: Arc<DeliveryBuffer>,
}

impl PulsarAcker {
    pub(crate) const fn new(item: Item, buffer: Arc<DeliveryBuffer>) -> Self {
        Self { item, buffer }
    }
}

#[async_trait]
impl Acker for PulsarAcker {
    async fn ack(self: Box<Self>) -> Result<Settled, SettleError> {
        let Self { item, buffer } = *self;
        match buffer.settle(&item) {
            // The session drops it where it ends without the broker's answer.
            Ok(Some(answer)) => answer.await.map_err(|_| SettleError::lost(LOST)),
            // Others of its batch are open: the broker can hear of all of them only.
            Ok(None) => Ok(Settled::Staged),
            Err(()) => Err(SettleError::lost(LOST)),
        }
    }

    async fn give_back(self: Box<Self>, when: Redelivery) -> Result<Settled, SettleError> {
        let longest = self.buffer.longest();
        match when {
            Redelivery::After(delay) if delay > longest => Err(SettleError::Unsupported {
                product: PRODUCT,
                request: format!("hold a delivery for {delay:?}, the longest is {longest:?}"),
            }),
            _ => self.buffer.give_back(self.item, when).map_err(|()| SettleError::lost(LOST)),
        }
    }

    fn is_lost(&self) -> bool {
        self.item.generation().is_ended()
    }
}
