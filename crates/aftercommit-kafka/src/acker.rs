//! Settles a delivery against the partition assignment that it came from.

use std::sync::Arc;

use aftercommit_core::{Acker, Delivery, Redelivery, SettleError, Settled};
use async_trait::async_trait;

use crate::error::PRODUCT;
use crate::source::buffer::{DeliveryBuffer, End};
use crate::source::partition::Item;
use crate::source::partition::assignment::Assignment;

struct KafkaAcker {
    item: Item,
    in_flight: InFlight,
}

/// Counts a delivery as in flight until it is dropped. A revocation waits for these.
struct InFlight {
    assignment: Arc<Assignment>,
    buffer: Arc<DeliveryBuffer>,
}

impl Drop for InFlight {
    fn drop(&mut self) {
        self.buffer.returned(&self.assignment);
    }
}

impl DeliveryBuffer {
    /// Waits for up to `max` deliveries, each with an acker that settles it in this buffer. Cancel safe.
    pub(crate) async fn take(self: &Arc<Self>, max: usize) -> Result<Vec<Delivery>, End> {
        let deliver = |mut item: Item| {
            let (redelivered, message) = (item.deliver(), Arc::clone(item.message()));
            let in_flight = InFlight { assignment: Arc::clone(item.assignment()), buffer: Arc::clone(self) };
            let partition = item.assignment().partition();
            Delivery::new(message, redelivered, Box::new(KafkaAcker { item, in_flight }))
                .with_partition(partition)
        };
        self.take_with(max, deliver).await
    }
}

#[async_trait]
impl Acker for KafkaAcker {
    async fn ack(self: Box<Self>) -> Result<Settled, SettleError> {
        let Self { item, in_flight } = *self;
        if !in_flight.buffer.settle(&item)? {
            // An earlier offset of the partition is unsettled, so no commit can cover this one yet.
            return Ok(Settled::Staged);
        }
        // The settlement is recorded, so a revocation no longer needs to wait for this delivery.
        drop(in_flight);
        let (assignment, offset) = (Arc::clone(item.assignment()), item.offset());
        drop(item);
        if assignment.covered(offset).await {
            Ok(Settled::Confirmed)
        } else {
            Err(SettleError::lost("the partition was revoked before the offset commit was confirmed"))
        }
    }

    async fn give_back(self: Box<Self>, when: Redelivery) -> Result<Settled, SettleError> {
        let longest_hold = self.in_flight.buffer.longest_hold();
        match when {
            Redelivery::After(delay) if delay > longest_hold => Err(SettleError::Unsupported {
                product: PRODUCT,
                request: format!(
                    "hold a delivery for {delay:?}; the maximum is {longest_hold:?} (longest_hold)"
                ),
            }),
            _ => self.in_flight.buffer.release(self.item, when),
        }
    }

    fn is_lost(&self) -> bool {
        // After a revocation, running handlers may finish; deliveries not yet started belong to the next owner.
        self.item.assignment().is_revoked()
    }
}
