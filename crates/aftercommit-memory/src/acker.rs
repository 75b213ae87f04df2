//! Acknowledges and releases deliveries.

use std::sync::Arc;

use async_trait::async_trait;

use aftercommit_core::{Acker, Delay, Redelivery, SettleError, Settled};

use crate::broker::control::Loss;
use crate::config::Distribution;
use crate::server::Server;
use crate::server::activity::{Change, ClientId};
use crate::server::broken::Broken;
use crate::server::queue::Position;
use crate::server::state::State;
use crate::server::subscriber::Handle;

pub(crate) struct MemoryAcker {
    server: Arc<Server>,
    handle: Handle,
    used: bool,
}

impl MemoryAcker {
    pub(crate) const fn new(server: Arc<Server>, handle: Handle) -> Self {
        Self { server, handle, used: false }
    }
}

#[async_trait]
impl Acker for MemoryAcker {
    async fn ack(mut self: Box<Self>) -> Result<Settled, SettleError> {
        self.used = true;
        self.server.update(|state| state.ack(&self.handle))
    }

    async fn give_back(mut self: Box<Self>, when: Redelivery) -> Result<Settled, SettleError> {
        self.used = true;
        self.server.update(|state| state.give_back(&self.handle, when))
    }

    fn is_lost(&self) -> bool {
        let state = self.server.lock();
        state.is(Broken::IsLostLies) || !state.is_current(&self.handle)
    }
}

impl Drop for MemoryAcker {
    fn drop(&mut self) {
        if !self.used && self.server.lock().is(Broken::DropSettles) {
            // An injected fault; `Drop` has nobody to return an error to.
            let _ = self.server.update(|state| state.ack(&self.handle));
        }
    }
}

impl State {
    fn is_current(&self, handle: &Handle) -> bool {
        self.subscribers.get(&handle.subscriber).is_some_and(|subscriber| {
            let is_revoked =
                self.distribution.is_partitioned() && !subscriber.unsettled.contains_key(&handle.tag);
            subscriber.attached && subscriber.epoch == handle.epoch && !is_revoked
        })
    }

    /// Returns the result of settling a stale delivery, or `None` if the delivery is current.
    fn stale_result(&self, handle: &Handle) -> Option<Result<Settled, SettleError>> {
        let closed = !self.subscribers.contains_key(&handle.subscriber);
        if self.is_current(handle) {
            return None;
        }
        let false_confirm = if closed { Broken::ClosedSaysConfirmed } else { Broken::StaleSaysConfirmed };
        if self.is(false_confirm) {
            return Some(Ok(Settled::Confirmed));
        }
        let reason = match self.distribution {
            _ if closed => "the source was closed",
            Distribution::Partitioned(_) => "its partition was revoked",
            _ => "its connection has ended",
        };
        Some(Err(SettleError::lost(reason)))
    }

    fn ack(&mut self, handle: &Handle) -> Result<Settled, SettleError> {
        if let Some(result) = self.stale_result(handle) {
            if self.is(Broken::StaleAckSettles) {
                for position in self.take_unsettled(handle, Broken::AckTakesAllBefore) {
                    self.settle(handle.client, &handle.queue, position);
                }
            }
            return result;
        }
        if self.is(Broken::AckForgets) {
            return Ok(Settled::Confirmed);
        }
        let ClientId(connection) = handle.client;
        if self.take_loss(connection, Loss::Ack) {
            self.cut(Some(connection));
            return match self.distribution.settled() {
                Settled::Sent => Ok(Settled::Sent),
                _ => Err(SettleError::lost("its connection has ended")),
            };
        }
        let mut settled = self.distribution.settled();
        for position in self.take_unsettled(handle, Broken::AckTakesAllBefore) {
            settled = self.ack_one(handle, position);
        }
        if settled != Settled::Staged && self.take_loss(connection, Loss::AckConfirmation) {
            return Err(SettleError::Backend("the confirmation was lost".into()));
        }
        Ok(settled)
    }

    fn ack_one(&mut self, handle: &Handle, position: Position) -> Settled {
        let reports_staged = self.is(Broken::CloseForgetsStaged);
        if (reports_staged || self.is(Broken::AckOnlyStaged))
            && let Some(subscriber) = self.subscribers.get_mut(&handle.subscriber)
        {
            subscriber.staged.push(position);
            return if reports_staged { Settled::Staged } else { Settled::Confirmed };
        }
        let committed =
            match self.queues.get_mut(&handle.queue).and_then(|queue| queue.partition_of(position)) {
                Some(partition) if self.distribution.is_partitioned() => partition.stage(position),
                _ => vec![position],
            };
        let settled =
            if committed.contains(&position) { self.distribution.settled() } else { Settled::Staged };
        self.notify(handle.client, Change::Acknowledged(settled), &handle.queue, position);
        for position in committed {
            self.settle(handle.client, &handle.queue, position);
        }
        settled
    }

    fn settle(&mut self, client: ClientId, queue: &str, position: Position) {
        self.notify(client, Change::Removed, queue, position);
        if let Some(queue) = self.queues.get_mut(queue) {
            queue.remove(position);
        }
    }

    fn take_unsettled(&mut self, handle: &Handle, all_before: Broken) -> Vec<Position> {
        let all = self.is(all_before);
        let Some(subscriber) = self.subscribers.get_mut(&handle.subscriber) else { return Vec::new() };
        if !all {
            return subscriber.unsettled.remove(&handle.tag).into_iter().collect();
        }
        let rest = subscriber.unsettled.split_off(&(handle.tag + 1));
        std::mem::replace(&mut subscriber.unsettled, rest).into_values().collect()
    }

    /// Applies staged acknowledgements when the source is closed.
    pub(crate) fn flush(&mut self, number: u64) {
        let Some(subscriber) = self.subscribers.get_mut(&number) else { return };
        let (client, queue) = (ClientId(subscriber.connection), subscriber.queue.clone());
        if self.broken.contains(&Broken::CloseForgetsStaged) {
            return;
        }
        for position in std::mem::take(&mut subscriber.staged) {
            self.settle(client, &queue, position);
        }
    }

    fn give_back(&mut self, handle: &Handle, when: Redelivery) -> Result<Settled, SettleError> {
        if let Some(result) = self.stale_result(handle) {
            if self.is(Broken::StaleGiveBackActs) {
                for position in self.take_unsettled(handle, Broken::GiveBackTakesAllBefore) {
                    self.return_one(handle, position, when);
                }
            }
            return result;
        }
        let longest = self.settings.delay.longest();
        let when = match when {
            Redelivery::After(wait) if wait > longest && !self.is(Broken::LongDelayShortened) => {
                return Err(SettleError::Unsupported {
                    product: crate::server::PRODUCT,
                    request: format!("delay a redelivery by {wait:?}; the maximum is {longest:?}"),
                });
            }
            Redelivery::After(_) if self.is(Broken::AfterComesAtOnce) => Redelivery::Now,
            when => when,
        };
        if self.is(Broken::GiveBackForgets) {
            return Ok(Settled::Confirmed);
        }
        for position in self.take_unsettled(handle, Broken::GiveBackTakesAllBefore) {
            self.return_one(handle, position, when);
        }
        Ok(if self.releases_in_client() { Settled::Staged } else { Settled::Confirmed })
    }

    /// Whether even a message that is released without a delay stays in the client, as with RabbitMQ and Kafka.
    fn releases_in_client(&self) -> bool {
        self.distribution != Distribution::Competing && matches!(self.settings.delay, Delay::Held { .. })
    }

    fn return_one(&mut self, handle: &Handle, position: Position, when: Redelivery) {
        let (discard, never) = (self.is(Broken::GiveBackLoses), self.is(Broken::AfterNeverComes));
        let limited = self.is(Broken::GiveBackSpendsLimit);
        let in_client = self.releases_in_client();
        // Real clients redeliver in the order of release.
        let rank = if in_client { self.number() } else { position };
        let held = matches!(self.settings.delay, Delay::Held { .. });
        let Some(queue) = self.queues.get_mut(&handle.queue) else { return };
        let Some(entry) = queue.entries.get_mut(&position) else { return };
        entry.releases += 1;
        let discard = discard || (limited && entry.releases > 20);
        match (when, self.subscribers.get_mut(&handle.subscriber)) {
            _ if discard => {
                queue.remove(position);
            }
            (Redelivery::Now, Some(subscriber)) if in_client => {
                subscriber.held.insert((self.now, rank), position);
            }
            (Redelivery::Now, _) => queue.put_back(position),
            (Redelivery::After(_), _) if never => {}
            (Redelivery::After(wait), Some(subscriber)) if held => {
                subscriber.held.insert((self.now + wait, rank), position);
            }
            (Redelivery::After(wait), _) => queue.put_back_at(self.now + wait, position),
        }
        self.notify(handle.client, Change::Released(when), &handle.queue, position);
    }
}
