//! Wakes the sources of a queue, in this process and in others. A wake-up is only a hint, so the sources also poll.

use std::sync::{Arc, Weak};
use std::time::Duration;

use aftercommit_core::StoreError;
use parking_lot::Mutex;
use sqlx::AssertSqlSafe;
use tokio::sync::watch;
use tokio::task::JoinHandle;

use super::connections::Connections;
use crate::dialect::postgres::driver::with_timeout;
use crate::dialect::postgres::listener::{Listener, SharedListener, Status};
use crate::dialect::postgres::notifier::{PgNotifier, Subjects};
use crate::dialect::postgres::servers::TIMEOUT;

/// Queues share these channels by a hash of their names, so a busy queue wakes few idle ones.
const CHANNELS: usize = Subjects::BITS as usize;

/// Shorter than the relay's, because a woken source does not poll quickly afterwards.
const BATCH_INTERVAL: Duration = Duration::from_millis(4);

pub(super) struct WakeUps {
    shared: Arc<Shared>,
    connections: Arc<Connections>,
    listener: SharedListener,
    forwarder: Mutex<Weak<Forwarder>>,
}

struct Shared {
    notifier: PgNotifier,
    channels: [watch::Sender<u64>; CHANNELS],
}

/// Passes the notifications on to the channels, and ends with the last subscriber.
struct Forwarder(JoinHandle<()>);

/// The wake-ups of one source.
pub(super) struct Subscriber {
    channel: watch::Sender<u64>,
    status: watch::Receiver<Status>,
    _forwarder: Arc<Forwarder>,
}

impl WakeUps {
    pub(super) fn new(connections: Arc<Connections>, schema: &str) -> Self {
        let notifier =
            PgNotifier::new(schema, "aftercommit_queue_messages").with_batch_interval(BATCH_INTERVAL);
        let channels = std::array::from_fn(|_| watch::Sender::new(0));
        let shared = Arc::new(Shared { notifier, channels });
        Self { shared, connections, listener: SharedListener::default(), forwarder: Mutex::default() }
    }

    pub(super) fn listener(&self) -> Arc<Listener> {
        self.listener.get(self.connections.server.pool())
    }

    pub(super) fn subscribe(&self, queue: &str) -> Subscriber {
        let listener = self.listener();
        let status = listener.status();
        let mut shared = self.forwarder.lock();
        let running = shared.upgrade().filter(|forwarder| !forwarder.0.is_finished());
        let forwarder = running.unwrap_or_else(|| {
            let shared = Arc::clone(&self.shared);
            let forward =
                async move { shared.notifier.listen(&listener, &|subjects| shared.wake(subjects)).await };
            Arc::new(Forwarder(tokio::spawn(forward)))
        });
        *shared = Arc::downgrade(&forwarder);
        Subscriber { channel: self.shared.channels[channel(queue)].clone(), status, _forwarder: forwarder }
    }

    /// Follows a commit that has made messages ready.
    pub(super) fn notify(&self, queues: &[&str]) {
        let subjects = queues.iter().fold(0, |subjects, queue| subjects | 1 << channel(queue));
        self.shared.wake(subjects);
        let connections = Arc::clone(&self.connections);
        self.shared.notifier.notify(subjects, move |sql| send(Arc::clone(&connections), sql));
    }
}

async fn send(connections: Arc<Connections>, sql: String) -> Result<(), StoreError> {
    let mut lent = connections.lend().await?;
    let response =
        with_timeout(TIMEOUT, sqlx::raw_sql(AssertSqlSafe(sql)).execute(&mut lent.connection.conn)).await;
    connections.finish(lent, "sending a notification", response).map(drop)
}

impl Shared {
    fn wake(&self, subjects: Subjects) {
        for (_, channel) in self.channels.iter().enumerate().filter(|(index, _)| subjects & 1 << index != 0) {
            wake(channel);
        }
    }
}

impl Subscriber {
    pub(super) fn changes(&self) -> watch::Receiver<u64> {
        self.channel.subscribe()
    }

    /// It is not behind a transaction pooler, or while the listener reconnects.
    pub(super) fn is_listening(&self) -> bool {
        *self.status.borrow() == Status::Listening
    }

    /// Wakes the queue's sources in this process.
    pub(super) fn wake(&self) {
        wake(&self.channel);
    }
}

impl Drop for Forwarder {
    fn drop(&mut self) {
        self.0.abort();
    }
}

fn wake(channel: &watch::Sender<u64>) {
    channel.send_modify(|count| *count = count.wrapping_add(1));
}

/// Processes of different releases must agree on it.
fn channel(queue: &str) -> usize {
    queue.bytes().fold(0, |hash, byte| (hash * 31 + usize::from(byte)) % 65_521) % CHANNELS
}
