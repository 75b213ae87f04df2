//! The channel that deliveries arrived on, and which of them are unacknowledged.

use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use futures_util::future::join_all;
use lapin::Channel;
use lapin::options::BasicAckOptions;
use parking_lot::{Mutex, MutexGuard};
use tokio::runtime::Handle;
use tokio::sync::{RwLockReadGuard, oneshot};

use super::acked::Acked;
use super::in_flight::InFlightAcks;
use super::kept::Kept;

type Reply = oneshot::Sender<Result<(), lapin::Error>>;

/// One generation of the subscription: the channel that deliveries arrived on. Once ended, it is never reused.
#[derive(Debug)]
pub(super) struct Generation {
    channel: Channel,
    runtime: Handle,
    /// The consumer's acknowledgements. Closed when the generation ends.
    pub(super) in_flight: InFlightAcks,
    has_acked: AtomicBool,
    received: AtomicU64,
    /// The acknowledgements that are sent together next.
    queued: Mutex<Vec<(u64, Reply)>>,
    /// Acknowledgements wait while this is locked.
    pub(super) acked: tokio::sync::Mutex<Acked>,
    /// Received and not acknowledged, by delivery tag. Only dead letters are kept here, for their rotation.
    unacked: Mutex<BTreeMap<u64, Option<Arc<Kept>>>>,
}

impl Generation {
    pub(super) fn new(channel: Channel) -> Self {
        Self {
            channel,
            runtime: Handle::current(),
            in_flight: InFlightAcks::default(),
            has_acked: AtomicBool::new(false),
            received: AtomicU64::new(0),
            queued: Mutex::default(),
            acked: tokio::sync::Mutex::default(),
            unacked: Mutex::default(),
        }
    }

    /// Admits an acknowledgement by the consumer, for which a graceful close then waits. `None` if the generation has ended.
    pub(super) fn begin_ack(&self) -> Option<RwLockReadGuard<'_, ()>> {
        self.in_flight.begin().filter(|_| self.channel.status().connected())
    }

    /// Sends an acknowledgement together with any concurrent ones, even if this call is cancelled.
    pub(super) async fn ack(self: &Arc<Self>, tag: u64) -> Result<(), lapin::Error> {
        let (reply, sent) = oneshot::channel();
        let is_first = {
            let mut queued = self.queued.lock();
            queued.push((tag, reply));
            queued.len() == 1
        };
        if is_first {
            self.runtime.spawn(Arc::clone(self).send_queued());
        }
        // The task is dropped only with the runtime of the connection.
        sent.await.unwrap_or_else(|_| Err(io::Error::from(io::ErrorKind::ConnectionAborted).into()))
    }

    /// Not through lapin's acker, which returns `Ok(false)` instead of an error. A closed channel is never reopened under the same
    /// handle, so a tag cannot reach another delivery.
    async fn send_queued(self: Arc<Self>) {
        // Locked until the frames are written: the broker closes the channel for a tag that an earlier frame has covered.
        let mut acked = self.acked.lock().await;
        let mut group = std::mem::take(&mut *self.queued.lock());
        group.sort_unstable_by_key(|(tag, _)| *tag);
        self.has_acked.store(true, Ordering::Release);
        for (tag, _) in &group {
            self.unacked().remove(tag);
            acked.insert(*tag);
        }
        let singles = group.split_off(group.partition_point(|(tag, _)| *tag <= acked.prefix()));
        let frames = std::iter::once(group).chain(singles.into_iter().map(|ack| vec![ack]));
        join_all(frames.map(|acks| self.send_frame(acks))).await;
    }

    async fn send_frame(&self, acks: Vec<(u64, Reply)>) {
        let Some((last, _)) = acks.last() else { return };
        let result = self.channel.basic_ack(*last, BasicAckOptions { multiple: acks.len() > 1 }).await;
        for (_, reply) in acks {
            // The caller may have been cancelled.
            let _ = reply.send(result.clone());
        }
    }

    /// Records a delivery as unacknowledged.
    pub(super) fn record(&self, tag: u64, kept: Option<Arc<Kept>>) {
        self.received.fetch_add(1, Ordering::Relaxed);
        self.unacked().insert(tag, kept);
    }

    /// How many deliveries have arrived.
    pub(super) fn received(&self) -> u64 {
        self.received.load(Ordering::Relaxed)
    }

    pub(super) fn has_acked(&self) -> bool {
        self.has_acked.load(Ordering::Acquire)
    }

    pub(super) fn unacked(&self) -> MutexGuard<'_, BTreeMap<u64, Option<Arc<Kept>>>> {
        self.unacked.lock()
    }

    pub(super) const fn channel(&self) -> &Channel {
        &self.channel
    }

    pub(super) fn is_ended(&self) -> bool {
        self.in_flight.is_closed() || !self.channel.status().connected()
    }
}
