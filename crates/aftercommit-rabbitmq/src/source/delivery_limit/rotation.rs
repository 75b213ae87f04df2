//! Releases dead letters without spending their delivery limit.
//!
//! If one that was read is near the limit, or the limit is unknown, they are republished to the end of the queue. To keep the
//! order, so are all that were behind them.

use aftercommit_core::{BoxError, BrokerError, Message};
use futures_util::StreamExt;
use futures_util::future::join_all;
use lapin::options::BasicCancelOptions;
use lapin::types::FieldTable;
use tokio::time::timeout;
use tracing::{info, warn};

use super::copier::{Copier, GROUP};
use crate::message::replacement::delivery_count;
use crate::source::depth::{Depth, depth};
use crate::source::flush::fill;
use crate::source::session::{Session, SubscriptionSpec, consume};
use crate::topology::DeliveryLimit;

/// The maximum number of unread dead letters that are republished only to keep the order.
const MAX_UNREAD: u32 = 10_000;
/// How many of them are in memory at a time.
const CHUNK: u16 = 200;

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
        let highest =
            session.generation().unacked().values().flatten().map(|read| delivery_count(read)).max();
        // Closing the channel adds one delivery.
        if highest.is_none_or(|count| self.limit.is_certain && !self.limit.is_near(count.saturating_add(1))) {
            return Ok(());
        }
        // A window with room holds the whole queue.
        let behind = if is_full { depth(&session.client, &session.spec).await } else { Depth::Ready(0) };
        let mut unread = match behind {
            Depth::Ready(unread) if unread <= MAX_UNREAD => unread,
            _ => {
                warn!(%queue, "the dead letters that were read move to the end of the queue; configure the management URL to avoid this");
                0
            }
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
        let unacked: Vec<_> =
            generation.unacked().iter().filter_map(|(tag, kept)| Some((*tag, kept.clone()?))).collect();
        for group in unacked.chunks(GROUP) {
            let mut copies = Vec::new();
            for (tag, message) in group {
                copies.push(self.copier.replace(generation, *tag, Message::clone(message)));
            }
            // Every copy is awaited: one that is abandoned would be stored beside its original.
            join_all(copies).await.into_iter().collect::<Result<(), _>>()?;
        }
        Ok(())
    }
}
