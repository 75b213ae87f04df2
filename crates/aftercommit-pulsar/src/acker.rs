//! Settles a delivery on the subscription generation that it arrived on.

use std::sync::Arc;

use aftercommit_core::{Acker, Delivery, Redelivery, SettleError, Settled, SourceError};
use async_trait::async_trait;

use crate::error::PRODUCT;
use crate::source::buffer::{DeliveryBuffer, Item};

const LOST: &str = "its subscription was lost";

struct PulsarAcker {
    item: Item,
    buffer: Arc<DeliveryBuffer>,
}

impl DeliveryBuffer {
    /// Waits for up to `max` deliveries, each with an acker that settles it in this buffer. Cancel safe.
    pub(crate) async fn take(self: &Arc<Self>, max: usize) -> Result<Vec<Delivery>, SourceError> {
        let deliver = |mut item: Item| {
            let (message, redelivered) = item.load()?;
            let generation = Arc::clone(item.generation());
            let acker = Box::new(PulsarAcker { item, buffer: Arc::clone(self) });
            Ok(Delivery::new(message, redelivered, acker).with_partition(&generation.partition))
        };
        self.take_items(max).await.into_iter().map(deliver).collect()
    }
}

#[async_trait]
impl Acker for PulsarAcker {
    async fn ack(self: Box<Self>) -> Result<Settled, SettleError> {
        let Self { item, buffer } = *self;
        match buffer.settle(&item) {
            // The session drops the sender if it ends before the broker has responded.
            Ok(Some(flushed)) => flushed.await.map_err(|_| SettleError::lost(LOST)),
            // Other members of the batch are unsettled, and only whole entries can be acknowledged.
            Ok(None) => Ok(Settled::Staged),
            Err(()) => Err(SettleError::lost(LOST)),
        }
    }

    async fn give_back(self: Box<Self>, when: Redelivery) -> Result<Settled, SettleError> {
        let longest = self.buffer.longest();
        match when {
            Redelivery::After(delay) if delay > longest => Err(SettleError::Unsupported {
                product: PRODUCT,
                request: format!("hold a delivery for {delay:?}; the maximum is {longest:?}"),
            }),
            _ => self.buffer.release(self.item, when).map_err(|()| SettleError::lost(LOST)),
        }
    }

    fn is_lost(&self) -> bool {
        self.item.generation().is_ended()
    }
}
