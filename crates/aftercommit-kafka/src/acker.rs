//! Settling one delivery of the assignment it came over.

use std::sync::Arc;

use aftercommit_core::{Acker, Redelivery, SettleError, Settled};
use async_trait::async_trait;

use crate::error::PRODUCT;
use crate::source::buffer::Shelf;
use crate::source::partition::Item;
use crate::source::partition::assignment::Assigned;

/// The right to settle one delivery.
pub(crate) struct KafkaAcker {
    item: Item,
    out: Out,
}

/// A delivery in somebody's hands: a partition that leaves waits for it.
struct Out {
    assigned: Arc<Assigned>,
    shelf: Arc<Shelf>,
}

impl Drop for Out {
    fn drop(&mut self) {
        self.shelf.returned(&self.assigned);
    }
}

impl KafkaAcker {
    pub(crate) fn new(item: Item, shelf: Arc<Shelf>) -> Self {
        let out = Out { assigned: Arc::clone(item.assigned()), shelf };
        Self { item, out }
    }
}

#[async_trait]
impl Acker for KafkaAcker {
    async fn ack(self: Box<Self>) -> Result<Settled, SettleError> {
        let Self { item, out } = *self;
        if !out.shelf.settle(&item)? {
            // An earlier message of its partition is open: the position cannot pass it yet.
            return Ok(Settled::Staged);
        }
        // The settlement is noted: what waits for it to leave our hands need not wait for the answer.
        drop(out);
        let (assigned, offset) = (Arc::clone(item.assigned()), item.offset());
        drop(item);
        if assigned.covered(offset).await {
            Ok(Settled::Confirmed)
        } else {
            Err(SettleError::lost("its partition left this member before the commit was answered"))
        }
    }

    async fn give_back(self: Box<Self>, when: Redelivery) -> Result<Settled, SettleError> {
        let longest = self.out.shelf.longest();
        match when {
            Redelivery::After(delay) if delay > longest => Err(SettleError::Unsupported {
                product: PRODUCT,
                request: format!("hold a delivery for {delay:?}, the longest is {longest:?}"),
            }),
            _ => self.out.shelf.give_back(self.item, when),
        }
    }

    fn is_lost(&self) -> bool {
        // A partition that leaves lets what runs finish; what did not begin is for its next owner.
        self.item.assigned().is_leaving()
    }
}
