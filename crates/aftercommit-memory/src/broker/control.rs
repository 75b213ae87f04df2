//! Inspection and fault injection for tests.

use crate::broker::MemoryBroker;
use crate::server::activity::{Activity, ClientId, Observer, QueuedMessage};
use crate::server::broken::Broken;
use crate::server::clock::Clock;
use crate::server::queue::{Depth, Limit};

/// What [`MemoryBroker::lose_next`] loses between a client and the broker.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
#[non_exhaustive]
pub enum Loss {
    /// A publish. The message is not stored, and the call returns `Unknown`.
    Publish,
    /// The confirmation of a publish. The message is stored, and the call returns `Unknown`.
    PublishConfirmation,
    /// An acknowledgement, because the connection is cut. The client's unsettled messages are redelivered. The call
    /// returns `Sent` with a single active consumer, and otherwise `Lost`.
    Ack,
    /// The result of an acknowledgement that is not staged. The message is removed, and the call returns `Backend`.
    AckConfirmation,
}

impl MemoryBroker {
    /// Returns the id by which an [`Activity`] refers to this connection.
    #[must_use]
    pub const fn client_id(&self) -> ClientId {
        ClientId(self.connection)
    }

    /// Calls `observer` for each activity of any client as it happens, replacing an earlier observer.
    ///
    /// It runs under the broker's lock, so using the broker, its clock, a source or a delivery in it deadlocks.
    pub fn observe(&self, observer: impl FnMut(&Activity) + Send + 'static) {
        self.server.lock().observer = Observer(Some(Box::new(observer)));
    }

    /// Returns the messages that remain in all queues, ordered by queue name and position.
    #[must_use]
    pub fn messages(&self) -> Vec<QueuedMessage> {
        let state = self.server.lock();
        let mut messages = Vec::new();
        for (name, queue) in &state.queues {
            messages.extend(queue.entries.keys().filter_map(|position| state.describe(name, *position)));
        }
        messages
    }

    /// Returns the broker's clock.
    #[must_use]
    pub fn clock(&self) -> Clock {
        Clock::new(std::sync::Arc::clone(&self.server))
    }

    /// Returns the message counts of a queue, or `None` if it does not exist.
    #[must_use]
    pub fn depth(&self, queue: &str) -> Option<Depth> {
        self.server.lock().queues.get(queue).map(crate::server::queue::Queue::depth)
    }

    /// Enables a contract violation.
    #[must_use]
    pub fn with_broken(self, fault: Broken) -> Self {
        self.server.update(|state| state.broken.insert(fault));
        self
    }

    /// Creates a queue with an optional limit. An existing queue keeps its messages and gets the new limit.
    pub fn make_queue(&self, name: &str, limit: Option<Limit>) {
        self.server.update(|state| {
            state.queues.entry(name.to_owned()).or_default().limit = limit;
            state.attach_all();
        });
    }

    /// Deletes a queue and its messages. Its subscriptions wait until it is recreated.
    pub fn delete_queue(&self, name: &str) {
        self.server.update(|state| state.delete_queue(name));
    }

    /// Creates an exchange without bindings, unless it exists.
    pub fn make_exchange(&self, name: &str) {
        self.server.update(|state| {
            state.exchanges.entry(name.to_owned()).or_default();
        });
    }

    /// Removes the bindings from an exchange to a queue.
    pub fn unbind(&self, exchange: &str, queue: &str) {
        self.server.update(|state| {
            if let Some(routes) = state.exchanges.get_mut(exchange) {
                routes.retain(|route| route.queue != queue);
            }
        });
    }

    /// Cuts every connection. Unsettled messages are requeued, their ackers return `Lost`, and sources resubscribe
    /// immediately.
    pub fn cut_connections(&self) {
        self.server.update(|state| state.cut(None));
    }

    /// Ends this connection permanently, as if its process had died. Its sources and publishers stop working.
    pub fn abandon(&self) {
        self.server.update(|state| {
            if let Some(connection) = state.connections.get_mut(&self.connection) {
                connection.alive = false;
            }
            state.cut(Some(self.connection));
        });
    }

    /// Cuts this connection until [`reconnect`](Self::reconnect), as the session timeout of a frozen process does. Its
    /// ackers are lost, and other sources take over its messages.
    pub fn disconnect(&self) {
        self.server.update(|state| {
            state.connections.entry(self.connection).and_modify(|connection| connection.reachable = false);
            state.cut(Some(self.connection));
        });
    }

    /// Ends a [`disconnect`](Self::disconnect). The connection's sources rejoin as the newest of their queues.
    pub fn reconnect(&self) {
        self.server.update(|state| {
            state.connections.entry(self.connection).and_modify(|connection| connection.reachable = true);
            state.attach_all();
        });
    }

    /// Loses the next request or response of this kind on this connection. Calls for the same kind do not add up.
    pub fn lose_next(&self, loss: Loss) {
        if let Some(connection) = self.server.lock().connections.get_mut(&self.connection) {
            connection.losses.insert(loss);
        }
    }

    /// Makes the broker unreachable until [`bring_up`](Self::bring_up).
    pub fn take_down(&self) {
        self.server.update(|state| {
            state.reachable = false;
            state.cut(None);
        });
    }

    /// Makes the broker reachable again.
    pub fn bring_up(&self) {
        self.server.update(|state| {
            state.reachable = true;
            state.attach_all();
        });
    }

    /// Restarts the broker. Queues are durable and keep their messages.
    pub fn restart(&self) {
        self.take_down();
        self.server.update(|state| {
            if state.is(Broken::RestartForgets) {
                for queue in state.queues.values_mut() {
                    queue.clear();
                }
            }
        });
        self.bring_up();
    }

    /// Stores published messages but withholds their confirmations until [`go_on`](Self::go_on).
    pub fn stall(&self) {
        self.server.update(|state| state.stalled = true);
    }

    /// Ends a [`stall`](Self::stall) and sends the confirmations that are still awaited.
    pub fn go_on(&self) {
        self.server.update(|state| state.stalled = false);
    }
}
