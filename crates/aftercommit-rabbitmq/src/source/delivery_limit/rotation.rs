//! Releases dead letters without spending their delivery limit.
//!
//! If one that was read is near the limit, or the limit is unknown, they are republished to the end of the queue. To keep the
//! order, so are all that were behind them. Each copy records its order, in case that is interrupted.

use aftercommit_core::budget::{Budget, Stored};
use aftercommit_core::dead_letter::order;
use aftercommit_core::{BoxError, BrokerError, Destination, Message, Outgoing, Publisher as _, SourceError};
use futures_util::StreamExt;
use futures_util::future::join_all;
use lapin::options::{BasicAckOptions, BasicCancelOptions};
use lapin::types::FieldTable;
use tokio::time::timeout;
use tracing::{info, warn};

use super::copier::Copier;
use crate::message::replacement::delivery_count;
use crate::source::depth::{Depth, depth};
use crate::source::flush::fill;
use crate::source::session::{Session, SubscriptionSpec, consume};
use crate::topology::DeliveryLimit;

/// How many copies are in flight. A crash can duplicate that many dead letters.
const CHUNK: u16 = 200;
const CHUNK_BYTES: usize = 8 << 20;

/// A dead letter that may have to be republished. Its body counts against the memory budget.
#[derive(Debug)]
pub(in crate::source) struct Kept {
    envelope: Message,
    body: Option<Stored>,
}

impl Kept {
    pub(in crate::source) fn new(
        message: &Message,
        large_body: Option<&Stored>,
        budget: &Budget,
    ) -> Result<Self, SourceError> {
        let mut envelope = message.clone();
        let body = large_body.map(Stored::load).transpose()?.or(envelope.body.take());
        Ok(Self { envelope, body: body.map(|body| budget.store(body)) })
    }

    fn copy(&self) -> Result<Message, SourceError> {
        let mut copy = self.envelope.clone();
        copy.body = self.body.as_ref().map(Stored::load).transpose()?;
        order::record(&mut copy.headers);
        Ok(copy)
    }
}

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

    pub(in crate::source) async fn rotate(&self, session: &mut Session) {
        if let Err(error) = self.try_rotate(session).await {
            warn!(
                queue = %self.copier.spec.queue, %error,
                "failed to republish the dead letters that were read; this read counts against the queue's delivery limit, if \
                 it has one"
            );
        }
    }

    async fn try_rotate(&self, session: &mut Session) -> Result<(), BoxError> {
        let (queue, within) = (&self.copier.spec.queue, self.copier.spec.config.connect_timeout);
        // A delivery that is in transit when the consumer is cancelled counts against the limit.
        let is_full = timeout(within, fill(session)).await??;
        let highest = session
            .generation()
            .unacked()
            .values()
            .flatten()
            .map(|read| delivery_count(&read.envelope))
            .max();
        // Closing the channel adds one delivery.
        if highest.is_none_or(|count| self.limit.is_certain && !self.limit.is_near(count.saturating_add(1))) {
            return Ok(());
        }
        // A window with room holds the whole queue.
        let behind = if is_full { depth(&session.client, &session.spec).await } else { Depth::Ready(0) };
        let mut unread = if let Depth::Ready(unread) = behind {
            unread
        } else {
            warn!(%queue, "the dead letters that were read move to the end of the queue; configure the management URL to avoid this");
            0
        };
        loop {
            // First, or the copies would be delivered to us.
            let channel = session.generation().channel().clone();
            timeout(within, channel.basic_cancel(session.consumer.tag(), BasicCancelOptions::default()))
                .await??;
            while let Some(delivery) = timeout(within, session.consumer.next()).await? {
                session.receive(delivery?)?;
            }
            self.replace_unacked(session).await?;
            if unread == 0 {
                break;
            }
            info!(%queue, remaining = unread, "republishing dead letters to keep their order");
            let chunk = u16::try_from(unread).map_or(CHUNK, |unread| unread.min(CHUNK));
            session.consumer =
                timeout(within, consume(&channel, queue, chunk, FieldTable::default())).await??;
            unread -= u32::from(chunk);
            for _ in 0..chunk {
                // Another reader may have taken the rest.
                let Ok(Some(delivery)) = timeout(within, session.consumer.next()).await else {
                    unread = 0;
                    break;
                };
                session.receive(delivery?)?;
            }
        }
        Ok(())
    }

    async fn replace_unacked(&self, session: &Session) -> Result<(), BoxError> {
        let generation = session.generation();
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
