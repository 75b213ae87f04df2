//! Settles a delivery on the channel that it arrived on.

use std::sync::Arc;

use aftercommit_core::{Acker, Delivery, NearDeliveryLimit, Redelivery, SettleError, Settled, SourceError};
use async_trait::async_trait;

use super::buffer::{DeliveryBuffer, Item};
use crate::error::{PRODUCT, has_ended};

const LOST: &str = "its channel or connection was closed";

pub(super) fn into_delivery(mut item: Item, buffer: &Arc<DeliveryBuffer>) -> Result<Delivery, SourceError> {
    let (message, redelivered, is_near_limit) = (item.load()?, item.redelivered, item.is_near_limit);
    let delivery =
        Delivery::new(message, redelivered, Box::new(RabbitAcker { item, buffer: Arc::clone(buffer) }));
    Ok(if is_near_limit { delivery.with_context(NearDeliveryLimit::default()) } else { delivery })
}

struct RabbitAcker {
    item: Item,
    buffer: Arc<DeliveryBuffer>,
}

#[async_trait]
impl Acker for RabbitAcker {
    async fn ack(self: Box<Self>) -> Result<Settled, SettleError> {
        let generation = self.item.generation();
        let Some(_in_flight) = generation.begin_ack() else { return Err(SettleError::lost(LOST)) };
        match generation.ack(self.item.tag()).await {
            Ok(()) => Ok(Settled::Sent),
            // The frame was not fully written, so the broker has not received it. lapin reports this before it marks
            // the channel as closed.
            Err(error) if generation.is_ended() || has_ended(&error) => Err(SettleError::lost(LOST)),
            Err(error) => Err(SettleError::Backend(Box::new(error))),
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
