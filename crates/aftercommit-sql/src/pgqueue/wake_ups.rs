//! Wakes the sources of a queue, in this process and in others. A wake-up is only a hint, so the sources also poll.

use std::sync::{Arc, OnceLock};
use std::time::Duration;

use sqlx::PgPool;
use tokio::sync::watch;
use tokio::task::JoinHandle;

use crate::dialect::postgres::notifier::{PgNotifier, Subjects};

/// Queues share these channels by a hash of their names, so a busy queue wakes few idle ones.
const CHANNELS: usize = Subjects::BITS as usize;

/// Shorter than the relay's, because a woken source does not poll quickly afterwards.
const BATCH_INTERVAL: Duration = Duration::from_millis(4);

pub(super) struct WakeUps {
    shared: Arc<Shared>,
    /// Its first user starts it.
    listener: OnceLock<JoinHandle<()>>,
}

struct Shared {
    pool: PgPool,
    notifier: PgNotifier,
    channels: [watch::Sender<u64>; CHANNELS],
    /// Whether the URL leads to a transaction pooler. `None` until the listener has connected.
    is_pooled: watch::Sender<Option<bool>>,
}

impl WakeUps {
    pub(super) fn new(pool: PgPool, schema: &str) -> Self {
        let notifier =
            PgNotifier::new(schema, "aftercommit_queue_messages").with_batch_interval(BATCH_INTERVAL);
        let channels = std::array::from_fn(|_| watch::Sender::new(0));
        let is_pooled = watch::Sender::new(None);
        Self { shared: Arc::new(Shared { pool, notifier, channels, is_pooled }), listener: OnceLock::new() }
    }

    pub(super) fn subscribe(&self, queue: &str) -> watch::Receiver<u64> {
        self.start_listener();
        self.shared.channels[channel(queue)].subscribe()
    }

    fn start_listener(&self) {
        self.listener.get_or_init(|| {
            let shared = Arc::clone(&self.shared);
            tokio::spawn(async move {
                let wake = |subjects| {
                    shared.is_pooled.send_if_modified(|known| known.replace(false).is_none());
                    shared.wake(subjects);
                };
                // It wakes the sources as soon as it listens, and returns only behind a pooler.
                shared.notifier.listen(&shared.pool, &wake).await;
                shared.is_pooled.send_replace(Some(true));
            })
        });
    }

    /// Whether the URL leads to a transaction pooler. It waits until the listener has connected.
    pub(super) async fn is_pooled(&self) -> bool {
        self.start_listener();
        let mut is_pooled = self.shared.is_pooled.subscribe();
        is_pooled.wait_for(Option::is_some).await.is_ok_and(|known| *known == Some(true))
    }

    /// It is not behind a transaction pooler.
    pub(super) fn is_listening(&self) -> bool {
        self.listener.get().is_some_and(|task| !task.is_finished())
    }

    /// Follows a commit that has made messages ready.
    pub(super) fn notify<'a>(&self, queues: impl IntoIterator<Item = &'a str>) {
        let subjects = queues.into_iter().fold(0, |subjects, queue| subjects | 1 << channel(queue));
        self.shared.wake(subjects);
        self.shared.notifier.notify(&self.shared.pool, subjects);
    }
}

impl Shared {
    fn wake(&self, subjects: Subjects) {
        for (_, channel) in self.channels.iter().enumerate().filter(|(index, _)| subjects & 1 << index != 0) {
            channel.send_modify(|count| *count = count.wrapping_add(1));
        }
    }
}

impl Drop for WakeUps {
    fn drop(&mut self) {
        self.listener.get().inspect(|task| task.abort());
    }
}

/// Processes of different releases must agree on it.
fn channel(queue: &str) -> usize {
    queue.bytes().fold(0, |hash, byte| (hash * 31 + usize::from(byte)) % 65_521) % CHANNELS
}
