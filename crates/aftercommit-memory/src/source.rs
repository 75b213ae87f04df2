//! Delivers messages to subscribers.

use std::sync::Arc;

use async_trait::async_trait;

use aftercommit_core::{
    Backlog, Batch, Capabilities, Delivery, Hint, Message, Order, Redelivered, Settled, Settlement, Signal,
    Source, SourceError,
};

use crate::acker::MemoryAcker;
use crate::config::Distribution;
use crate::server::activity::{Change, ClientId};
use crate::server::broken::Broken;
use crate::server::partition::PartitionId;
use crate::server::queue::{Depth, Position};
use crate::server::state::State;
use crate::server::subscriber::{Handle, Subscriber};
use crate::server::{Server, yield_once};

/// The server's side of one delivery.
struct Dispatched {
    handle: Handle,
    message: Message,
    redelivered: Redelivered,
    partition: Option<PartitionId>,
}

pub(crate) struct MemorySource {
    server: Arc<Server>,
    subscriber: u64,
    prefetch: usize,
    health: Signal,
}

impl MemorySource {
    pub(crate) fn open(server: Arc<Server>, connection: u64, queue: &str, prefetch: usize) -> Self {
        let health = Signal::new("source", "not subscribed yet");
        let subscriber = server.update(|state| state.subscribe(connection, queue, prefetch, health.clone()));
        Self { server, subscriber, prefetch, health }
    }

    fn deliver(&self, dispatched: Vec<Dispatched>) -> Option<Batch> {
        let deliveries = dispatched.into_iter().map(|dispatched| {
            let acker = MemoryAcker::new(Arc::clone(&self.server), dispatched.handle);
            let delivery =
                Delivery::new(Arc::new(dispatched.message), dispatched.redelivered, Box::new(acker));
            match dispatched.partition {
                Some(partition) => delivery.with_partition(partition),
                None => delivery,
            }
        });
        Batch::new(deliveries.collect())
    }
}

#[async_trait]
impl Source for MemorySource {
    fn capabilities(&self) -> Capabilities {
        let state = self.server.lock();
        let wrong = usize::from(state.is(Broken::PrefetchFigureWrong));
        let product = if state.is(Broken::NamesDiffer) { "in-memory" } else { crate::server::PRODUCT };
        let mut capabilities = Capabilities::new(product, self.prefetch + wrong);
        capabilities.settled =
            if state.is(Broken::AckClaimsMore) { Settled::Sent } else { state.distribution.settled() };
        let reads_dead_letters = state.dead_letter_reader(self.subscriber).is_some();
        (capabilities.settlement, capabilities.order, capabilities.hint) = match state.distribution {
            Distribution::Partitioned(_) => (Settlement::UpTo, Order::PerKey, Hint::FirstTime),
            Distribution::SingleActive if reads_dead_letters => (Settlement::Each, Order::None, Hint::Always),
            _ => (Settlement::Each, Order::PerSource, Hint::Always),
        };
        capabilities.delay = state.settings.delay;
        capabilities.has_positions = state.distribution.has_positions();
        capabilities
    }

    fn health(&self) -> Signal {
        self.health.clone()
    }

    async fn recv(&mut self, max: usize) -> Result<Batch, SourceError> {
        loop {
            let dispatched =
                self.server.until(|state| state.dispatch(self.subscriber, max).transpose()).await?;
            if self.server.lock().is(Broken::RecvNotCancelSafe) {
                yield_once().await;
            }
            if let Some(batch) = self.deliver(dispatched) {
                return Ok(batch);
            }
        }
    }

    async fn backlog(&mut self) -> Result<Backlog, SourceError> {
        let state = self.server.lock();
        Ok(match state.other_dead_letters(self.subscriber) {
            None => Backlog::Unknown,
            Some(others) if others.total() == 0 => Backlog::Drained,
            Some(_) => Backlog::Remaining,
        })
    }

    async fn close(self: Box<Self>) -> Result<(), SourceError> {
        if self.server.lock().is(Broken::CloseWaitsForAckers) {
            let number = self.subscriber;
            self.server.until(|state| state.has_no_unsettled(number).then_some(())).await;
        }
        self.server.update(|state| {
            state.flush(self.subscriber);
            state.unsubscribe(self.subscriber);
        });
        Ok(())
    }
}

impl Drop for MemorySource {
    fn drop(&mut self) {
        self.server.update(|state| state.unsubscribe(self.subscriber));
    }
}

impl State {
    /// Returns the deliveries available now, or `None` if there are none.
    fn dispatch(&mut self, number: u64, max: usize) -> Result<Option<Vec<Dispatched>>, SourceError> {
        let subscriber = self.subscribers.get(&number).ok_or(SourceError::Closed)?;
        if self.connections.get(&subscriber.connection).is_none_or(|connection| !connection.alive) {
            return Err(SourceError::Closed);
        }
        if subscriber.epoch > 0 && self.is(Broken::CutEndsSource) {
            return Err(SourceError::Backend { what: "the connection was cut".into(), source: None });
        }
        // Readers of dead letters take turns.
        if !subscriber.attached || self.other_dead_letters(number).is_some_and(|others| others.unsettled > 0)
        {
            return Ok(None);
        }
        let max = match max {
            0 if self.is(Broken::RecvZeroHangs) => return Ok(None),
            _ if self.is(Broken::RecvIgnoresMax) => usize::MAX,
            max => max.max(1),
        };
        let name = subscriber.queue.clone();
        if self.is(Broken::RecvWaitsToFill) && self.queues.get(&name).is_some_and(|q| q.depth().ready < max) {
            return Ok(None);
        }
        let mut dispatched = Vec::new();
        while dispatched.len() < max
            && let Some(next) = self.dispatch_one(number, &name)
        {
            dispatched.push(next);
        }
        Ok((!dispatched.is_empty()).then_some(dispatched))
    }

    fn dispatch_one(&mut self, number: u64, name: &str) -> Option<Dispatched> {
        let held = self.subscribers.get_mut(&number)?.take_due(self.now);
        let position = held.or_else(|| self.next_for(number, name))?;
        let subscriber = self.subscribers.get_mut(&number)?;
        let tag = subscriber.dispatch(position);
        let client = ClientId(subscriber.connection);
        let handle =
            Handle { client, subscriber: number, epoch: subscriber.epoch, tag, queue: name.to_owned() };
        let queue = self.queues.get_mut(name)?;
        let entry = queue.entries.get_mut(&position)?;
        let delivered_before = std::mem::replace(&mut entry.again, true);
        let message = Message::clone(&entry.message);
        let partition = self.distribution.is_partitioned().then_some(entry.partition);
        if self.broken.contains(&Broken::DeadLettersLeave) && crate::topology::is_dead_letters(name) {
            queue.remove(position);
        }
        let again = match delivered_before {
            true => !self.is(Broken::AgainSaysFirst),
            false => self.is(Broken::FirstSaysAgain),
        };
        let redelivered = match again {
            false => Redelivered::No,
            // A log does not flag redeliveries, so a client is only sure of those that it held.
            true if partition.is_some() && held.is_none() => Redelivered::Unknown,
            true => Redelivered::Yes,
        };
        self.notify(client, Change::Delivered(redelivered), name, position);
        Some(Dispatched { handle, message, redelivered, partition })
    }

    fn next_for(&mut self, number: u64, name: &str) -> Option<Position> {
        let (unbounded, uncounted) = (self.is(Broken::PrefetchUnbounded), self.is(Broken::HeldNotCounted));
        let (newest, greedy) = (self.is(Broken::OrderReversed), self.is(Broken::ClientBuffersAll));
        self.drain_tiers(name);
        let subscriber = self.subscribers.get_mut(&number)?;
        let held = if uncounted { 0 } else { subscriber.held.len() };
        if subscriber.unsettled.len() + held >= subscriber.prefetch && !unbounded {
            return None;
        }
        let queue = self.queues.get_mut(name)?;
        queue.promote(self.now);
        let mut take = || queue.take(number, &mut subscriber.last_partition, newest);
        if greedy {
            subscriber.buffered.extend(std::iter::from_fn(take));
            return subscriber.buffered.pop_front();
        }
        take()
    }

    fn dead_letter_reader(&self, number: u64) -> Option<&Subscriber> {
        self.subscribers.get(&number).filter(|it| crate::topology::is_dead_letters(&it.queue))
    }

    /// If the subscriber reads dead letters, those that it does not hold.
    fn other_dead_letters(&self, number: u64) -> Option<Depth> {
        let reader = self.dead_letter_reader(number)?;
        let queue = self.queues.get(&reader.queue)?;
        let depth = queue.depth();
        let own = match queue.owners.get(&0) {
            Some(owner) if *owner == number => depth.unsettled,
            _ => reader.unsettled.len() + reader.held.len() + reader.staged.len() + reader.buffered.len(),
        };
        let (ready, unsettled) = (depth.ready + reader.buffered.len(), depth.unsettled.saturating_sub(own));
        Some(Depth { ready, unsettled, ..depth })
    }

    fn has_no_unsettled(&self, number: u64) -> bool {
        self.subscribers.get(&number).is_none_or(|subscriber| subscriber.unsettled.is_empty())
    }
}
