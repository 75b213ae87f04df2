//! The server's queues, routes, connections and subscribers.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use aftercommit_core::Signal;
use aftercommit_core::driver::binding_key;
use tokio::time::Instant;

use crate::broker::control::Loss;
use crate::config::{Distribution, Settings, Time};
use crate::server::activity::{Change, ClientId, Observer};
use crate::server::broken::Broken;
use crate::server::queue::{Position, Queue};
use crate::server::subscriber::Subscriber;

/// The outcome of one publish.
#[derive(Clone, Debug)]
pub(crate) enum Outcome {
    Stored(Position),
    NoRoute,
    Refused(&'static str),
    TooLarge(String),
    Unknown(&'static str),
}

/// A route from an exchange into a queue. Its key is a pattern, as in a topic exchange.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Route {
    pub(crate) key: String,
    pub(crate) queue: String,
}

impl Route {
    pub(crate) fn matches(&self, routing_key: &str) -> bool {
        binding_key::matches(&self.key, routing_key)
    }
}

#[derive(Debug)]
pub(crate) struct Connection {
    pub(crate) alive: bool,
    pub(crate) reachable: bool,
    /// The losses that are yet to happen.
    pub(crate) losses: BTreeSet<Loss>,
    /// Incremented by each cut, which fails the publishes that still await a confirmation.
    pub(crate) epoch: u64,
}

#[derive(Debug)]
pub(crate) struct State {
    pub(crate) settings: Settings,
    pub(crate) distribution: Distribution,
    pub(crate) observer: Observer,
    pub(crate) broken: BTreeSet<Broken>,
    pub(crate) now: Duration,
    /// When `now` was last synchronised with the real clock. `None` with [`Time::Virtual`].
    last_sync: Option<Instant>,
    pub(crate) queues: BTreeMap<String, Queue>,
    pub(crate) exchanges: BTreeMap<String, Vec<Route>>,
    pub(crate) subscribers: BTreeMap<u64, Subscriber>,
    pub(crate) connections: BTreeMap<u64, Connection>,
    pub(crate) reachable: bool,
    pub(crate) stalled: bool,
    /// Used only by [`Broken::AnswersSwapped`].
    pub(crate) pending_outcomes: Vec<Outcome>,
    last: u64,
}

impl State {
    pub(crate) fn new(settings: Settings, distribution: Distribution) -> Self {
        let last_sync = (settings.time == Time::Real).then(Instant::now);
        Self {
            settings,
            distribution,
            observer: Observer::default(),
            broken: BTreeSet::new(),
            now: Duration::ZERO,
            last_sync,
            queues: BTreeMap::new(),
            exchanges: BTreeMap::new(),
            subscribers: BTreeMap::new(),
            connections: BTreeMap::new(),
            reachable: true,
            stalled: false,
            pending_outcomes: Vec::new(),
            last: 0,
        }
    }

    pub(crate) fn sync_clock(&mut self) {
        if let Some(last_sync) = &mut self.last_sync {
            let now = Instant::now();
            self.now += now.saturating_duration_since(*last_sync);
            *last_sync = now;
        }
    }

    /// Returns the real time until the next due message or `deadline`. Past due times are ignored: they wait for a
    /// change.
    pub(crate) fn real_time_until_next(&self, deadline: Duration) -> Option<Duration> {
        self.last_sync?;
        let future = || (self.now, u64::MAX)..;
        let held =
            self.subscribers.values().filter_map(|it| it.held.range(future()).next().map(|(key, _)| key));
        let waiting = self.queues.values().filter_map(|queue| queue.waiting().range(future()).next());
        let due = held.chain(waiting).map(|(due, _)| *due).chain([deadline]);
        let next = due.filter(|due| *due > self.now).min()?;
        (next < Duration::MAX).then(|| next.saturating_sub(self.now))
    }

    pub(crate) fn is(&self, broken: Broken) -> bool {
        self.broken.contains(&broken)
    }

    /// The next number for a message, a release, a connection or a subscriber.
    pub(crate) const fn number(&mut self) -> Position {
        self.last += 1;
        self.last
    }

    pub(crate) fn connect(&mut self) -> u64 {
        let number = self.number();
        self.connections
            .insert(number, Connection { alive: true, reachable: true, losses: BTreeSet::new(), epoch: 0 });
        number
    }

    /// Returns the connection's epoch, or `None` while it is down.
    pub(crate) fn connected(&self, connection: u64) -> Option<u64> {
        let connection = self.connections.get(&connection).filter(|connection| connection.alive)?;
        (self.reachable && connection.reachable).then_some(connection.epoch)
    }

    /// Returns `true` once for each loss that was requested for the connection.
    pub(crate) fn take_loss(&mut self, connection: u64, loss: Loss) -> bool {
        self.connections.get_mut(&connection).is_some_and(|connection| connection.losses.remove(&loss))
    }

    pub(crate) fn subscribe(&mut self, connection: u64, queue: &str, prefetch: usize, health: Signal) -> u64 {
        let number = self.number();
        self.subscribers.insert(number, Subscriber::new(connection, queue.to_owned(), prefetch, health));
        self.attach_all();
        number
    }

    /// Attaches each subscriber whose queue and connection are available, and detaches the rest.
    pub(crate) fn attach_all(&mut self) {
        let numbers: Vec<_> = self.subscribers.keys().copied().collect();
        for number in numbers {
            let Some(subscriber) = self.subscribers.get(&number) else { continue };
            let (attached, again) = (subscriber.attached, subscriber.epoch > 0);
            let possible = self.connected(subscriber.connection).is_some()
                && self.queues.contains_key(&subscriber.queue)
                && !(again && self.is(Broken::NoReconnect));
            match (attached, possible) {
                (false, true) => self.attach(number, again),
                (true, false) => self.detach(number, "the broker or the queue is unavailable"),
                (true, true) | (false, false) => {}
            }
        }
        self.rebalance();
    }

    fn attach(&mut self, number: u64, again: bool) {
        let stays_down = again && self.is(Broken::HealthStaysDown);
        let Some(subscriber) = self.subscribers.get_mut(&number) else { return };
        subscriber.attached = true;
        if let Some(queue) = self.queues.get_mut(&subscriber.queue) {
            queue.members.push(number);
        }
        if !stays_down {
            subscriber.health.set_up();
        }
    }

    fn detach(&mut self, number: u64, reason: &str) {
        let (stays_up, discard) = (self.is(Broken::HealthUpWhileDown), self.is(Broken::CutLosesUnsettled));
        let Some(subscriber) = self.subscribers.get_mut(&number) else { return };
        subscriber.attached = false;
        if !stays_up {
            subscriber.health.set_down(reason);
        }
        self.leave(number, discard);
    }

    /// Removes a subscriber from its queue's members and requeues its unsettled messages. A rebalance must follow.
    fn leave(&mut self, number: u64, discard: bool) {
        let Some(subscriber) = self.subscribers.get_mut(&number) else { return };
        let (name, unsettled) = (subscriber.queue.clone(), subscriber.end_epoch());
        if let Some(queue) = self.queues.get_mut(&name) {
            queue.members.retain(|member| *member != number);
        }
        let client = ClientId(subscriber.connection);
        self.return_all(client, &name, unsettled, discard);
    }

    pub(crate) fn return_all(
        &mut self,
        client: ClientId,
        name: &str,
        positions: Vec<Position>,
        discard: bool,
    ) {
        for position in positions {
            let Some(queue) = self.queues.get_mut(name) else { return };
            if discard {
                queue.remove(position);
            } else {
                queue.put_back(position);
                self.notify(client, Change::Requeued, name, position);
            }
        }
    }

    /// Cuts one connection, or all. Unsettled messages are requeued, and subscribers reattach immediately if they can.
    pub(crate) fn cut(&mut self, only: Option<u64>) {
        for (number, connection) in &mut self.connections {
            if only.is_none_or(|only| only == *number) {
                connection.epoch += 1;
            }
        }
        let affected: Vec<_> = self
            .subscribers
            .iter()
            .filter(|(_, subscriber)| {
                subscriber.attached && only.is_none_or(|only| only == subscriber.connection)
            })
            .map(|(number, _)| *number)
            .collect();
        for number in affected {
            self.detach(number, "the connection was cut");
        }
        // Before they reattach, so that they lose their partitions and staged acknowledgements.
        self.rebalance();
        self.attach_all();
    }

    /// Ends a subscription and requeues its unsettled messages.
    pub(crate) fn unsubscribe(&mut self, number: u64) {
        let Some(subscriber) = self.subscribers.get(&number) else { return };
        if self.is(Broken::CloseLosesHeld)
            && let Some(queue) = self.queues.get_mut(&subscriber.queue)
        {
            for position in subscriber.held.values() {
                queue.remove(*position);
            }
        }
        subscriber.health.set_down("closed");
        self.leave(number, self.is(Broken::CloseLosesUnsettled));
        self.rebalance();
        self.subscribers.remove(&number);
    }

    pub(crate) fn delete_queue(&mut self, name: &str) {
        self.queues.remove(name);
        if self.is(Broken::RecreatedNotRead) {
            for subscriber in self.subscribers.values_mut().filter(|subscriber| subscriber.queue == name) {
                subscriber.queue.push_str(" (deleted)");
            }
        }
        self.attach_all();
    }
}
