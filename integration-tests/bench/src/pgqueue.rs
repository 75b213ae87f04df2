//! Runs aftercommit with PostgreSQL as both the store and the broker.

use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::{Duration, Instant};

use aftercommit_core::{Broker, Destination, Outgoing, Publisher, Subscription};
use aftercommit_inbox::{Consumer, Running, batch_fn, handler_fn};
use futures_util::{StreamExt as _, TryStreamExt as _, stream};
use tokio::time::sleep;

use crate::database::Database;
use crate::error::{Error, Result};
use crate::rounds::STALLED;
use crate::starts::Starts;
use crate::target::Target;
use crate::{app, payload};

const QUEUE: &str = "bench";
const SCHEMA: &str = "public";
const TABLE: &str = "aftercommit_queue_messages";

/// The broker commits concurrent publishes together.
const PUBLISHES_IN_FLIGHT: usize = 1_000;

/// The two that the store's pool has beside its lanes, the broker's pool of five, and its listener.
const OTHER_CONNECTIONS: usize = 2 + 5 + 1;

/// Its prefetch is well below the short queue of `pgqueue-backlog`.
pub(crate) const SMALL_BATCH: Handler = Handler::Batch(100);

/// What the consumer calls.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Handler {
    /// One transaction with one insert per message.
    Single,
    /// One transaction with one insert per batch of at most this size.
    Batch(usize),
}

impl Handler {
    pub(crate) const fn lanes(self) -> usize {
        match self {
            Self::Single => 8,
            Self::Batch(_) => 4,
        }
    }

    /// The most connections that the consumer and its broker can have together.
    pub(crate) const fn connections(self) -> usize {
        self.lanes() + OTHER_CONNECTIONS
    }
}

/// A queue and an inbox in a new database.
pub(crate) struct PgQueue {
    pub(crate) database: Database,
    subscription: Subscription,
    /// With any keys, the subscription is ordered by them.
    keys: u32,
    published: AtomicU32,
}

impl PgQueue {
    pub(crate) async fn create(target: &Target) -> Result<Self> {
        Self::with_keys(target, 0).await
    }

    async fn with_keys(target: &Target, keys: u32) -> Result<Self> {
        let database = Database::create(target).await?;
        let subscription = app::subscription(QUEUE)?.failures_in_database();
        let subscription = if keys == 0 { subscription } else { subscription.ordered_by_key() };
        let queue = Self { database, subscription, keys, published: AtomicU32::new(0) };
        queue.connect().await?.declare(&queue.subscription).await?;
        Ok(queue)
    }

    /// Each call has connections of its own, so a publisher can wake a consumer only through the database.
    pub(crate) async fn connect(&self) -> Result<Arc<dyn Broker>> {
        app::broker(&self.database.target, QUEUE).await
    }

    /// Publishes the next message. They are numbered from 0.
    pub(crate) async fn publish(&self, publisher: &dyn Publisher) -> Result<()> {
        let number = self.published.fetch_add(1, Ordering::Relaxed);
        let mut message = payload::message(number);
        message.key = payload::key(number, self.keys).map(Into::into);
        publisher.publish(Outgoing::new(Destination::new("").with_routing_key(QUEUE), message)).await?;
        Ok(())
    }

    /// Publishes until this many messages are unhandled, and lets the database settle.
    pub(crate) async fn fill_to(&self, waiting: u32) -> Result<()> {
        let handled = self.database.count_effects().await?;
        let missing = (handled + waiting).saturating_sub(self.published.load(Ordering::Relaxed));
        let broker = self.connect().await?;
        let publisher = broker.publisher().await?;
        let publishes = stream::iter(0..missing).map(|_| self.publish(&*publisher));
        publishes.buffer_unordered(PUBLISHES_IN_FLIGHT).try_collect::<()>().await?;
        self.database.settle(TABLE).await
    }

    /// Starts a consumer with the default prefetch.
    pub(crate) async fn start(
        &self,
        broker: Arc<dyn Broker>,
        handler: Handler,
        starts: &Arc<Starts>,
    ) -> Result<Running> {
        let store = app::store(&self.database.target, SCHEMA, handler.lanes()).await?;
        let starts = Arc::clone(starts);
        let consumer = match handler {
            Handler::Single => {
                let insert = handler_fn(move |db, message| {
                    starts.record([app::text(message)]);
                    Box::pin(app::apply(db, message))
                });
                Consumer::new(store, insert)
            }
            Handler::Batch(size) => {
                let insert = batch_fn(move |db, messages| {
                    starts.record(messages.iter().map(|message| app::text(message)));
                    Box::pin(app::apply_all(db, messages))
                });
                Consumer::batch(store, insert).max_batch(size)
            }
        };
        Ok(app::bare(consumer).lanes(handler.lanes()).start(broker, self.subscription.clone()).await?)
    }

    /// Fills and empties the queue. Returns the rate from the first handler's start until the last message is deleted.
    pub(crate) async fn fill_and_drain(&self, handler: Handler, messages: u32) -> Result<f64> {
        self.fill_to(messages).await?;
        let starts = Starts::new(messages);
        let broker = self.connect().await?;
        let running = self.start(Arc::clone(&broker), handler, &starts).await?;
        let took = self.time_until_empty(&*broker, &starts).await;
        // If the consumer has failed, its error says more than the stall.
        running.until(async {}).await?;
        let rate = f64::from(messages) / took?.as_secs_f64();
        self.database.verify_effects(self.published.load(Ordering::Relaxed)).await?;
        Ok(rate)
    }

    async fn time_until_empty(&self, broker: &dyn Broker, starts: &Starts) -> Result<Duration> {
        let [first, last] = starts.wait().await?;
        while last.elapsed() < STALLED {
            // Taken before the count, whose own duration depends on the old row versions.
            let asked = Instant::now();
            let lag = broker.lag(&self.subscription).await?;
            let waiting = lag.ok_or_else(|| Error::new("the broker does not count its messages"))?;
            if waiting == 0 {
                return Ok(asked.duration_since(first));
            }
            sleep(Duration::from_millis(5)).await;
        }
        Err(Error::new("stalled with handled messages left in the queue"))
    }
}

/// The rate of [`PgQueue::fill_and_drain`] in a new database.
pub(crate) async fn rate_when_new(
    target: &Target,
    handler: Handler,
    messages: u32,
    keys: u32,
) -> Result<f64> {
    let queue = PgQueue::with_keys(target, keys).await?;
    let rate = queue.fill_and_drain(handler, messages).await?;
    queue.database.remove().await?;
    Ok(rate)
}
