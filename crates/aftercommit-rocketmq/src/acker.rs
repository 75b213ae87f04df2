//! Settling one delivery.

use std::sync::Arc;

use aftercommit_core::budget::Buffered;
use aftercommit_core::{Acker, Delivery, Redelivered, Redelivery, SettleError, Settled, SourceError};
use async_trait::async_trait;
use tokio::time::Instant;

use crate::error::PRODUCT;
use crate::source::{Buffer, LONGEST_HOLD, LeaseHandle};

/// A received message whose lease is being renewed.
#[derive(Debug)]
pub(crate) struct Leased {
    pub(crate) message: Buffered,
    pub(crate) redelivered: Redelivered,
    pub(crate) lease: LeaseHandle,
}

impl Leased {
    pub(crate) fn into_delivery(mut self, buffer: Arc<Buffer>) -> Result<Delivery, SourceError> {
        let redelivered = self.redelivered;
        Ok(Delivery::new(self.message.load()?, redelivered, Box::new(RocketMqAcker { leased: self, buffer })))
    }
}

/// If it is dropped unused, the message is redelivered when its invisible time ends or the source closes.
struct RocketMqAcker {
    leased: Leased,
    buffer: Arc<Buffer>,
}

#[async_trait]
impl Acker for RocketMqAcker {
    async fn ack(self: Box<Self>) -> Result<Settled, SettleError> {
        self.leased.lease.ack().await
    }

    /// Holds the message in the client. A release at the broker would take seconds and count as a delivery.
    async fn give_back(self: Box<Self>, when: Redelivery) -> Result<Settled, SettleError> {
        let due = match when {
            Redelivery::Now => Instant::now(),
            Redelivery::After(delay) if delay <= LONGEST_HOLD => Instant::now() + delay,
            Redelivery::After(delay) => {
                let request = format!("hold a message for {delay:?}; the maximum is {LONGEST_HOLD:?}");
                return Err(SettleError::Unsupported { product: PRODUCT, request });
            }
        };
        if self.is_lost() {
            return Err(LeaseHandle::lost());
        }
        self.buffer.hold(Leased { redelivered: Redelivered::Yes, ..self.leased }, due);
        Ok(Settled::Staged)
    }

    fn is_lost(&self) -> bool {
        self.leased.lease.is_lost()
    }
}
