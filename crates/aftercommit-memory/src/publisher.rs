//! Routes, stores and confirms published messages.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use async_trait::async_trait;

use aftercommit_core::{Destination, Outgoing, PublishError, Publisher, Receipt};

use crate::broker::control::Loss;
use crate::config::Distribution;
use crate::server::activity::{Change, ClientId};
use crate::server::broken::Broken;
use crate::server::queue::Position;
use crate::server::state::{Outcome, State};
use crate::server::{Server, yield_once};

pub(crate) struct MemoryPublisher {
    server: Arc<Server>,
    connection: u64,
    opened_in: u64,
    poisoned: AtomicBool,
}

impl MemoryPublisher {
    pub(crate) const fn new(server: Arc<Server>, connection: u64, epoch: u64) -> Self {
        Self { server, connection, opened_in: epoch, poisoned: AtomicBool::new(false) }
    }

    /// Waits while the broker is stalled, until it resumes, the connection ends or the timeout expires. The message is
    /// already stored.
    async fn wait_for_confirm(&self, outcome: Outcome) -> Outcome {
        let (epoch, deadline) = {
            let state = self.server.lock();
            (state.connected(self.connection), state.now + state.settings.publish_deadline)
        };
        let mut outcome = Some(outcome);
        self.server
            .until_or_at(deadline, |state| {
                if state.connected(self.connection) != epoch {
                    return Some(Outcome::Unknown("the connection ended"));
                }
                if state.now >= deadline && !state.is(Broken::PublishNeverEnds) {
                    return Some(Outcome::Unknown("the publish timed out"));
                }
                if state.stalled { None } else { outcome.take() }
            })
            .await
    }

    /// With [`Broken::AnswersSwapped`], the first publish to resume gets the newest outcome.
    async fn swap(&self, outcome: Outcome) -> Outcome {
        if !self.server.lock().is(Broken::AnswersSwapped) {
            return outcome;
        }
        self.server.update(|state| state.pending_outcomes.push(outcome.clone()));
        yield_once().await;
        self.server.lock().pending_outcomes.pop().unwrap_or(outcome)
    }
}

#[async_trait]
impl Publisher for MemoryPublisher {
    async fn publish(&self, message: Outgoing) -> Result<Receipt, PublishError> {
        let outcome = self.server.update(|state| {
            let cut = state.connected(self.connection) != Some(self.opened_in);
            if self.poisoned.load(Ordering::Relaxed) || (cut && state.is(Broken::CutEndsPublisher)) {
                return Outcome::Unknown("the publisher is broken");
            }
            state.accept(self.connection, &message)
        });
        let outcome = self.wait_for_confirm(outcome).await;
        let outcome = self.swap(outcome).await;
        self.server.update(|state| {
            let outcome = state.apply_faults(outcome, self.connection, &message);
            let bad = !matches!(outcome, Outcome::Stored(_) | Outcome::Unknown(_));
            if bad && state.is(Broken::BadPublishBreaksPublisher) {
                self.poisoned.store(true, Ordering::Relaxed);
            }
            state.report(outcome, message.destination)
        })
    }

    async fn check_size(&self, message: &Outgoing) -> Result<(), PublishError> {
        let checked = self.server.lock().check_size(message);
        checked.map_err(|reason| PublishError::TooLarge { destination: message.destination.clone(), reason })
    }

    fn max_message_size(&self) -> Option<usize> {
        Some(self.server.lock().settings.max_size)
    }
}

impl State {
    fn check_size(&self, sent: &Outgoing) -> Result<(), String> {
        let size = sent.message.body.as_ref().map_or(0, bytes::Bytes::len);
        let max = self.settings.max_size;
        if size > max { Err(format!("{size} bytes, the maximum is {max}")) } else { Ok(()) }
    }

    fn accept(&mut self, connection: u64, sent: &Outgoing) -> Outcome {
        if self.connected(connection).is_none() {
            return Outcome::Unknown("not connected");
        }
        if self.take_loss(connection, Loss::Publish) {
            return Outcome::Unknown("the publish was lost");
        }
        if let Err(reason) = self.check_size(sent) {
            return Outcome::TooLarge(reason);
        }
        let Some(queues) = self.route(&sent.destination) else {
            return Outcome::Refused("the exchange does not exist");
        };
        if queues.is_empty() {
            return Outcome::NoRoute;
        }
        if queues.iter().any(|queue| self.queues.get(queue).is_some_and(crate::server::queue::Queue::is_full))
        {
            return Outcome::Refused("the queue is full");
        }
        let position = self.store(ClientId(connection), sent, &queues);
        if self.take_loss(connection, Loss::PublishConfirmation) {
            return Outcome::Unknown("the confirmation was lost");
        }
        Outcome::Stored(position)
    }

    /// Returns the queues that a destination routes to, or `None` if the exchange does not exist.
    fn route(&self, to: &Destination) -> Option<Vec<String>> {
        if to.name.is_empty() {
            let queue = self.queues.contains_key(&to.routing_key).then(|| to.routing_key.clone());
            return Some(queue.into_iter().collect());
        }
        let mut queues: Vec<_> = self
            .exchanges
            .get(&to.name)?
            .iter()
            .filter(|route| route.matches(&to.routing_key))
            .filter(|route| !self.is(Broken::PatternsAreLiteral) || route.key == to.routing_key)
            .filter(|route| self.queues.contains_key(&route.queue))
            .map(|route| route.queue.clone())
            .collect();
        queues.sort();
        queues.dedup();
        if self.is(Broken::OneCopyForAll) {
            queues.truncate(1);
        }
        Some(queues)
    }

    fn store(&mut self, client: ClientId, sent: &Outgoing, queues: &[String]) -> Position {
        if self.distribution == Distribution::SingleActive {
            // Retries that are already due precede this message, even if no source has polled since.
            for name in queues {
                self.drain_tiers(name);
            }
        }
        let position = self.number();
        for name in queues {
            if self.is(Broken::PublishForgets)
                || (self.is(Broken::DeadLettersVanish) && crate::topology::is_dead_letters(name))
            {
                continue;
            }
            let message = Arc::new(self.as_stored(sent, name, position));
            let partition = self.partition_for(name, &message, position);
            for copy in 0..self.copies(name) {
                let position = if copy == 0 { position } else { self.number() };
                let now = self.now;
                if let Some(queue) = self.queues.get_mut(name) {
                    queue.push(position, partition, Arc::clone(&message), now);
                }
                self.notify(client, Change::Stored, name, position);
            }
        }
        position
    }

    fn copies(&self, queue: &str) -> usize {
        let readers = self.subscribers.values().filter(|subscriber| subscriber.queue == queue).count();
        match () {
            () if self.is(Broken::PublishTwice) => 2,
            () if self.is(Broken::EveryProcessGetsAll) => readers.max(1),
            () => 1,
        }
    }

    /// Alters an outcome according to the enabled [`Broken`] mutations.
    fn apply_faults(&mut self, outcome: Outcome, connection: u64, sent: &Outgoing) -> Outcome {
        match outcome {
            Outcome::NoRoute if self.is(Broken::UnroutableSaysOk) => Outcome::Stored(0),
            Outcome::Refused(_) if self.is(Broken::RefusedSaysOk) => Outcome::Stored(0),
            Outcome::TooLarge(_) if self.is(Broken::TooLargeSaysOk) => Outcome::Stored(0),
            Outcome::TooLarge(_) if self.is(Broken::TooLargeSaysUnknown) => {
                Outcome::Unknown("the channel ended")
            }
            Outcome::Unknown(_) if self.is(Broken::UnknownSaysOk) => Outcome::Stored(0),
            Outcome::Unknown(reason) if self.is(Broken::HiddenRetry) => {
                self.accept(connection, sent);
                Outcome::Unknown(reason)
            }
            outcome => outcome,
        }
    }

    fn report(&self, outcome: Outcome, destination: Destination) -> Result<Receipt, PublishError> {
        Err(match outcome {
            Outcome::Stored(position) => {
                let position = self.distribution.has_positions().then(|| position.to_string());
                return Ok(Receipt::new(destination, position));
            }
            Outcome::NoRoute => PublishError::Unroutable { destination },
            Outcome::Refused(reason) => {
                let later = !self.is(Broken::RefusedForGood);
                PublishError::Refused { destination, reason: reason.into(), later }
            }
            Outcome::TooLarge(reason) => PublishError::TooLarge { destination, reason },
            Outcome::Unknown(reason) => {
                PublishError::Unknown { destination, reason: reason.into(), source: None }
            }
        })
    }
}
