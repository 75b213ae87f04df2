//! Releases dead letters without spending their delivery limit.
//!
//! If one that was read is near the limit, or the limit is unknown, they are republished to the end of the queue. To keep the
//! order, so are all that were behind them. Each copy records its order, in case that is interrupted.

use std::sync::Arc;

use aftercommit_core::{BoxError, BrokerError, Destination, Outgoing, Publisher as _};
use futures_util::future::join_all;
use lapin::options::BasicAckOptions;

use super::copier::Copier;
use crate::message::replacement::delivery_count;
use crate::source::generation::Generation;
use crate::source::spec::SubscriptionSpec;
use crate::topology::DeliveryLimit;

/// How many copies are in flight. A crash can duplicate that many dead letters.
pub(in crate::source) const CHUNK: u16 = 200;
const CHUNK_BYTES: usize = 8 << 20;

/// Republishes dead letters when their source is closed.
pub(in crate::source) struct Rotation {
    copier: Copier,
    limit: DeliveryLimit,
}

impl Rotation {
    /// `None` if the queue is known to have no delivery limit.
    ///
    /// # Errors
    /// [`BrokerError::Denied`] if there may be a limit and the user cannot republish.
    pub(in crate::source) async fn open(
        spec: &SubscriptionSpec,
        server_major: Option<u32>,
    ) -> Result<Option<Self>, BrokerError> {
        let limit = spec.settings.delivery_limit(spec.queue.as_str(), server_major).await;
        if limit == DeliveryLimit::NONE {
            return Ok(None);
        }
        let copier = Copier::open(spec).await?;
        copier.check_permission().await?;
        Ok(Some(Self { copier, limit }))
    }

    /// Whether closing the channel could take a dead letter that was read too near the limit.
    pub(in crate::source) fn is_needed(&self, generation: &Generation) -> bool {
        let highest =
            generation.unacked().values().flatten().map(|read| delivery_count(&read.envelope)).max();
        // Closing the channel adds one delivery.
        highest.is_some_and(|count| !self.limit.is_certain || self.limit.is_near(count.saturating_add(1)))
    }

    /// Republishes every unacknowledged dead letter, and acknowledges it once its copy is confirmed.
    pub(in crate::source) async fn replace_unacked(
        &self,
        generation: &Arc<Generation>,
    ) -> Result<(), BoxError> {
        let queue = Destination::new("").with_routing_key(self.copier.spec.queue.as_str());
        let mut unacked = std::mem::take(&mut *generation.unacked());
        loop {
            let (mut tags, mut copies, mut bytes) = (Vec::new(), Vec::new(), 0);
            while tags.len() < CHUNK.into()
                && bytes < CHUNK_BYTES
                && let Some((tag, kept)) = unacked.pop_first()
            {
                let copy = kept.ok_or("a dead letter was not kept for republishing")?.copy()?;
                bytes += copy.size();
                tags.push(tag);
                copies.push(self.copier.publisher.publish(Outgoing::new(queue.clone(), copy)));
            }
            let Some(&last) = tags.last() else { return Ok(()) };
            // Every copy is awaited: one that is abandoned would be stored beside its original.
            let results = join_all(copies).await;
            if results.iter().all(Result::is_ok) {
                // Every lower tag is acknowledged or copied. The broker would buffer so many single acknowledgements (see `flush`).
                generation.channel().basic_ack(last, BasicAckOptions { multiple: true }).await?;
                continue;
            }
            for (tag, result) in tags.into_iter().zip(&results) {
                if result.is_ok() {
                    generation.ack(tag).await?;
                }
            }
            results.into_iter().try_for_each(|result| result.map(drop))?;
        }
    }
}
