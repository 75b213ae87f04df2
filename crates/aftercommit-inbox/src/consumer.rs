//! A consumer: store, handler and settings, ready to be started on any product.

pub(crate) mod running;
pub(crate) mod settings;
pub(crate) mod shutdown;
mod start;

use std::sync::Arc;
use std::time::Duration;

use aftercommit_core::{Broker, IdPolicy, Subscription};

use self::running::Running;
use self::settings::Settings;
use crate::error::ConsumerError;
use crate::handler::call::{AnyHandler, Mode};
use crate::handler::{BatchHandler, Handler};
use crate::lease::{LeaseHandler, LeaseStore, Leasing};
use crate::retention::{Retention, RetentionStore};
use crate::settle::parked::{OnParked, Parked};
use crate::store::InboxStore;

/// The consumer core, ready to be started: what it writes to, what it calls, how it behaves.
///
/// The order of things, for every product and every database: begin, claim, handle, prove, commit,
/// and only then the broker is told. A crash anywhere leaves a redelivery.
pub struct Consumer<S: InboxStore> {
    pub(crate) store: Arc<S>,
    pub(crate) mode: Mode<S>,
    pub(crate) retention: Option<(Retention, Arc<dyn RetentionStore>)>,
    pub(crate) settings: Settings,
    pub(crate) on_parked: Option<OnParked>,
}

impl<S: InboxStore> std::fmt::Debug for Consumer<S> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Consumer")
            .field("store", &self.store.product())
            .field("settings", &self.settings)
            .finish_non_exhaustive()
    }
}

impl<S: InboxStore> Consumer<S> {
    /// A consumer that handles each message in its own transaction. See [`max_batch`](Self::max_batch) to share one.
    #[must_use]
    pub fn new(store: S, handler: impl Handler<S>) -> Self {
        Self::with(store, AnyHandler::Single(Arc::new(handler)))
    }

    /// A consumer that handles up to 50 messages with one call, in one transaction. [`max_batch`](Self::max_batch) changes
    /// the number and describes what the messages share.
    #[must_use]
    pub fn batch(store: S, handler: impl BatchHandler<S>) -> Self {
        Self::with(store, AnyHandler::Batch(Arc::new(handler))).max_batch(50)
    }

    /// A consumer in [lease mode](crate::lease), for a handler whose effect is outside the database. The handler runs at
    /// least once, for one instance at a time, and holds no transaction or connection.
    ///
    /// ```no_run
    /// # use aftercommit_core::{Broker, Failure, Subscription};
    /// # async fn send_sms(phone: &str, idempotency_key: &str) -> std::io::Result<()> { Ok(()) }
    /// # async fn example(
    /// #     store: impl aftercommit_inbox::LeaseStore,
    /// #     broker: std::sync::Arc<dyn Broker>,
    /// #     orders: Subscription,
    /// # ) -> Result<(), aftercommit_inbox::ConsumerError> {
    /// use aftercommit_inbox::{Consumer, Handled, Lease, leased, shutdown_signal};
    ///
    /// #[derive(serde::Deserialize)]
    /// struct Order {
    ///     phone: String,
    /// }
    ///
    /// async fn notify(order: Order, lease: Lease) -> Result<Handled, Failure> {
    ///     send_sms(&order.phone, lease.idempotency_key()).await?;
    ///     Ok(Handled::Applied)
    /// }
    ///
    /// Consumer::leased(store, leased(notify)).lanes(200).run(broker, orders, shutdown_signal()).await
    /// # }
    /// ```
    #[must_use]
    pub fn leased(store: S, handler: impl LeaseHandler<S>) -> Self
    where
        S: LeaseStore,
    {
        let store = Arc::new(store);
        let mode = Mode::Leased(Arc::new(Leasing::new(Arc::clone(&store), handler)));
        Self { store, mode, retention: None, settings: Settings::default(), on_parked: None }
    }

    fn with(store: S, handler: AnyHandler<S>) -> Self {
        let (mode, settings) = (Mode::Transactional(Arc::new(handler)), Settings::default());
        Self { store: Arc::new(store), mode, retention: None, settings, on_parked: None }
    }

    /// In lease mode, how long a lease lasts without renewal, and so how long a crashed instance delays its messages. It is
    /// renewed after a third of that. Default: 30 s; from 100 ms to 24 hours.
    #[must_use]
    pub const fn lease_duration(mut self, duration: Duration) -> Self {
        self.settings.lease = duration;
        self
    }

    /// Deletes this consumer's old inbox records in the background; see [`retention`](crate::retention). Takes a [`Retention`]
    /// or a [`Duration`]. Default: records are kept for ever.
    #[must_use]
    pub fn retention(mut self, retention: impl Into<Retention>) -> Self
    where
        S: RetentionStore,
    {
        self.retention = Some((retention.into(), self.store.clone()));
        self
    }

    /// How many handlers run concurrently.
    ///
    /// In transactional mode each has its own connection. Default: 4, or the pool's size less two if that is smaller. In lease
    /// mode the pool does not limit it. Default: 16.
    #[must_use]
    pub const fn lanes(mut self, lanes: usize) -> Self {
        self.settings.lanes = Some(lanes);
        self
    }

    /// The maximum number of messages per transaction. Default: 1, or 50 for [`Consumer::batch`].
    ///
    /// The messages of a batch share everything that lasts until the end of a transaction: `SET LOCAL` and
    /// `set_config(…, true)`, locks, `now()`, deferred constraints and each other's uncommitted writes. Do not batch
    /// handlers that rely on having these to themselves.
    ///
    /// When a handler fails, the batch is rolled back and its handlers run again. A message spends an attempt only if it
    /// fails in a transaction of its own.
    ///
    /// A batch commits early after 100 ms and at shutdown. A deadlock, a serialization failure or a lock wait of
    /// [`BATCH_LOCK_TIMEOUT`](crate::store::BATCH_LOCK_TIMEOUT) reduces the batch size, which then recovers gradually.
    #[must_use]
    pub const fn max_batch(mut self, messages: usize) -> Self {
        self.settings.max_batch = messages;
        self
    }

    /// How old the oldest message of a batch that is not full may get before it goes. Default: 0, no
    /// message waits for another.
    #[must_use]
    pub const fn max_wait(mut self, age: Duration) -> Self {
        self.settings.max_wait = age;
        self
    }

    /// How long one handler call may take; `None` for as long as it likes. Default: 60 s. On expiry
    /// its connection is closed and the message has failed once. Keep it below the broker's own
    /// limit for unsettled messages.
    #[must_use]
    pub const fn deadline(mut self, deadline: Option<Duration>) -> Self {
        self.settings.deadline = deadline;
        self
    }

    /// How long a shutdown waits for what is open. Default: 30 s.
    #[must_use]
    pub const fn shutdown_within(mut self, time: Duration) -> Self {
        self.settings.shutdown = time;
        self
    }

    /// How often the broker's topology is checked while running. Default: 60 s.
    #[must_use]
    pub const fn check_every(mut self, time: Duration) -> Self {
        self.settings.check_every = time;
        self
    }

    /// After how long without a step forward (a transaction begun, a handler called) a lane counts as
    /// stuck in [`Health`](crate::Health). Default: 15 min; must be longer than the deadline.
    #[must_use]
    pub const fn stuck_after(mut self, time: Duration) -> Self {
        self.settings.stuck_after = time;
        self
    }

    /// Where the message id comes from. Default: the product's native place, and a message without
    /// one is a dead letter.
    #[must_use]
    pub fn ids(mut self, policy: IdPolicy) -> Self {
        self.settings.ids = policy;
        self
    }

    /// Called for each message that became a dead letter, once the broker has confirmed that: for a pager, or a ticket. It must
    /// not block; what it panics with is logged.
    #[must_use]
    pub fn on_parked(mut self, callback: impl Fn(&Parked) + Send + Sync + 'static) -> Self {
        self.on_parked = Some(Arc::new(callback));
        self
    }

    /// Checks database and broker and starts.
    ///
    /// # Errors
    /// [`ConsumerError`] naming the setting, table, queue or right that is missing or wrong. Nothing
    /// was consumed.
    ///
    /// # Cancel safety
    /// A dropped future has consumed nothing.
    pub async fn start(
        self,
        broker: Arc<dyn Broker>,
        subscription: Subscription,
    ) -> Result<Running, ConsumerError> {
        start::start(self, broker, subscription).await
    }

    /// Starts and runs until `until` is ready, then shuts down gracefully: starts no further handler,
    /// commits and acknowledges finished work, and releases the other messages for redelivery.
    ///
    /// # Errors
    /// [`ConsumerError`], from the start, from the run, or because the shutdown took too long.
    ///
    /// # Cancel safety
    /// Dropping the future begins a graceful shutdown in the background.
    pub async fn run(
        self,
        broker: Arc<dyn Broker>,
        subscription: Subscription,
        until: impl Future<Output = ()> + Send,
    ) -> Result<(), ConsumerError> {
        let running = self.start(broker, subscription).await?;
        running.until(until).await
    }
}
