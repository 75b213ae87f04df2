//! What an observer sees of the broker: its messages, and each change as it happens.

use std::sync::Arc;
use std::time::Duration;

use aftercommit_core::{Message, Redelivered, Redelivery, Settled};

use crate::server::queue::Position;
use crate::server::state::State;
use crate::topology::is_dead_letters;

/// Identifies a connection. See [`MemoryBroker::client_id`](crate::MemoryBroker::client_id).
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[non_exhaustive]
pub struct ClientId(pub(crate) u64);

/// What a queue is for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum QueueKind {
    /// A source. Retries move here once they are due.
    Source,
    /// The retry tier with this delay. A partitioned broker has a tier without a delay for replays.
    RetryTier(Duration),
    /// A dead-letter queue.
    DeadLetters,
}

/// The state of a [`QueuedMessage`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum MessageState {
    /// Ready for delivery.
    Ready,
    /// Delayed by the broker until this time on its [`Clock`](crate::server::clock::Clock). It stays so until a source polls for it.
    Waiting(Duration),
    /// Delivered, and either in use or held in the client for a delay.
    Unsettled,
    /// Acknowledged behind an unsettled message of its partition.
    Staged,
}

/// A message in a queue.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct QueuedMessage {
    /// The queue's name.
    pub queue: String,
    /// What the queue is for.
    pub kind: QueueKind,
    /// The partition's number, or 0 if the queue is not partitioned.
    pub partition: u16,
    /// The message's position. A retry may get a new one when it moves to the source.
    pub position: Position,
    /// The message's state.
    pub state: MessageState,
    /// The message as it is stored.
    pub message: Arc<Message>,
}

/// A change that [`MemoryBroker::observe`](crate::MemoryBroker::observe) reports.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub enum Activity {
    /// A change to one message.
    #[non_exhaustive]
    Message {
        /// The client that published or received it.
        client: ClientId,
        /// What happened.
        change: Change,
        /// The message.
        entry: QueuedMessage,
    },
    /// Partitions have moved, or the active consumer has changed.
    #[non_exhaustive]
    Rebalanced {
        /// The queue's name.
        queue: String,
        /// The owner of each partition, or only the active consumer. Empty if the queue has no source.
        owners: Vec<ClientId>,
    },
}

/// What happened to a message.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Change {
    /// It was published and stored, whether or not the client gets the confirmation.
    Stored,
    /// It was delivered with this flag.
    Delivered(Redelivered),
    /// It was acknowledged with this result.
    Acknowledged(Settled),
    /// Its acknowledgement took effect, so it leaves the queue.
    Removed,
    /// It was released for redelivery.
    Released(Redelivery),
    /// It was unsettled or staged when the client closed its source, or lost its connection or the partition.
    Requeued,
}

#[derive(Default)]
pub(crate) struct Observer(pub(crate) Option<Box<dyn FnMut(&Activity) + Send>>);

impl Observer {
    pub(crate) fn notify(&mut self, activity: &Activity) {
        if let Some(callback) = &mut self.0 {
            callback(activity);
        }
    }
}

impl std::fmt::Debug for Observer {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Observer").finish_non_exhaustive()
    }
}

impl State {
    /// Reports a change to a message that is still in its queue.
    pub(crate) fn notify(&mut self, client: ClientId, change: Change, queue: &str, position: Position) {
        if self.observer.0.is_some()
            && let Some(entry) = self.describe(queue, position)
        {
            self.observer.notify(&Activity::Message { client, change, entry });
        }
    }

    pub(crate) fn describe(&self, name: &str, position: Position) -> Option<QueuedMessage> {
        let queue = self.queues.get(name)?;
        let entry = queue.entries.get(&position)?;
        let partition = queue.partitions.get(&entry.partition)?;
        let kind = match &queue.tier {
            Some(tier) => QueueKind::RetryTier(tier.after),
            None if is_dead_letters(name) => QueueKind::DeadLetters,
            None => QueueKind::Source,
        };
        let state = match entry.due {
            Some(due) => MessageState::Waiting(due),
            None if partition.ready.contains(&position) => MessageState::Ready,
            None if partition.staged.contains(&position) => MessageState::Staged,
            None => MessageState::Unsettled,
        };
        let (partition, message) = (entry.partition.number, Arc::clone(&entry.message));
        Some(QueuedMessage { queue: name.to_owned(), kind, partition, position, state, message })
    }
}
