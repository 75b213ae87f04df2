//! Settling one delivery.

use std::sync::Arc;
use std::time::Duration;

use aftercommit_core::{Acker, Delivery, Redelivered, Redelivery, SettleError, Settled, SourceError};
use async_trait::async_trait;
use tokio::time::Instant;

use super::buffer::Buffer;
use super::lease_handle::{LeaseHandle, Leased};
use crate::error::PRODUCT;

/// The longest delay for which a message is held in the client.
pub(super) const LONGEST_HOLD: Duration = Duration::from_hours(24);

pub(super) fn into_delivery(mut leased: Leased, buffer: Arc<Buffer>) -> Result<Delivery, SourceError> {
    let (redelivered, member) = (leased.redelivered, leased.member.clone());
    let delivery =
        Delivery::new(leased.message.load()?, redelivered, Box::new(RocketMqAcker { leased, buffer }));
    Ok(match member {
        Some(member) => delivery.with_context(member),
        None => delivery,
    })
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
