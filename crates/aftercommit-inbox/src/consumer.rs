//! The consumer and its builder methods.

pub(crate) mod advice;
pub(crate) mod embedding;
pub(crate) mod handle;
pub(crate) mod losses;
mod messages;
pub(crate) mod receive_loop;
pub(crate) mod routed;
pub(crate) mod shutdown;
mod start;
mod wiring;
mod worker;

use std::sync::Arc;
use std::time::Duration;

use aftercommit_core::{Failure, Message};

use crate::handler::call::AnyHandler;
use crate::handler::mode::Mode;
use crate::handler::{BatchHandler, Handler};
use crate::lease::{LeaseHandler, LeaseStore, Leasing};
use crate::rate_limit::RateLimit;
use crate::retention::{Pruning, Retention};
use crate::scheduler::breaker::Selection;
use crate::settings::Settings;
use crate::settle::dead_lettered::{DeadLettered, OnDeadLetter};
use crate::store::InboxStore;
use crate::store::erased::AnyStore;

/// A transactional inbox consumer, configured and ready to start on any broker.
///
/// For each message it begins a transaction, claims the message id, calls the handler and commits. Only then does it
/// acknowledge the message. After a crash at any point, the broker redelivers the message, and the inbox skips it if it
/// was committed. It has the same defaults as `aftercommit::Service`, which also migrates, declares and runs a relay.
///
/// ```no_run
/// # use aftercommit_core::{Broker, Failure, Subscription};
/// # use aftercommit_inbox::Handled;
/// # struct PgConnection;
/// # #[derive(serde::Deserialize)]
/// # struct Order {}
/// # async fn reserve_stock(db: &mut PgConnection, order: &Order) -> Result<Handled, Failure> { Ok(Handled::Applied) }
/// # async fn example(
/// #     store: impl aftercommit_inbox::InboxStore<Connection = PgConnection>,
/// #     broker: std::sync::Arc<dyn Broker>,
/// # ) -> Result<(), Box<dyn std::error::Error>> {
/// use aftercommit_inbox::{Consumer, shutdown_signal, typed_fn};
///
/// let orders = Subscription::new("inventory", "orders")?;
/// Consumer::new(store, typed_fn(reserve_stock)).accept_mixed_types().lanes(2).run(broker, orders, shutdown_signal()).await?;
/// # Ok(()) }
/// ```
pub struct Consumer<S: InboxStore> {
    pub(crate) store: Arc<S>,
    pub(crate) mode: Arc<Mode>,
    pub(crate) retention: Option<Retention>,
    pub(crate) settings: Settings,
    pub(crate) on_dead_letter: Option<OnDeadLetter>,
}

/// A [`Consumer`] that is starting or running, and no longer needs the type of its store.
#[derive(Clone)]
pub(crate) struct AnyConsumer {
    pub(crate) store: Arc<dyn AnyStore>,
    pub(crate) mode: Arc<Mode>,
    pub(crate) retention: Option<Retention>,
    pub(crate) settings: Settings,
    pub(crate) on_dead_letter: Option<OnDeadLetter>,
}

impl AnyConsumer {
    pub(crate) fn retention_age(&self) -> Option<Duration> {
        self.retention.map(|retention| retention.age)
    }
}

/// Clones share the store and the handler.
impl<S: InboxStore> Clone for Consumer<S> {
    fn clone(&self) -> Self {
        Self {
            store: Arc::clone(&self.store),
            mode: Arc::clone(&self.mode),
            retention: self.retention,
            settings: self.settings.clone(),
            on_dead_letter: self.on_dead_letter.clone(),
        }
    }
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
    /// Creates a consumer that handles each message in its own transaction. See [`max_batch`](Self::max_batch) to share
    /// one.
    #[must_use]
    pub fn new(store: S, handler: impl Handler<S>) -> Self {
        let handler: Arc<dyn Handler<S>> = Arc::new(handler);
        let mut consumer = Self::with(store, AnyHandler::Single(Box::new(Arc::clone(&handler))));
        consumer.settings.hooks.ignored_by_handler =
            Some(Arc::new(move |message| handler.circuit_breaker_ignores(message)));
        consumer
    }

    /// Creates a consumer that handles up to 50 messages with one call, in one transaction.
    /// [`max_batch`](Self::max_batch) changes the number and describes what the messages share.
    #[must_use]
    pub fn batch(store: S, handler: impl BatchHandler<S>) -> Self {
        let handler: Arc<dyn BatchHandler<S>> = Arc::new(handler);
        let mut consumer = Self::with(store, AnyHandler::Batch(Box::new(Arc::clone(&handler))));
        consumer.settings.hooks.ignored_by_handler =
            Some(Arc::new(move |message| handler.circuit_breaker_ignores(message)));
        consumer.max_batch(50)
    }

    /// Creates a consumer in [lease mode](crate::lease), for a handler whose effect is outside the database. The
    /// handler runs at least once, for one instance at a time, and holds no transaction or connection.
    ///
    /// ```no_run
    /// # use aftercommit_core::{Broker, Subscription};
    /// # async fn send_sms(phone: &str, idempotency_key: &str) -> std::io::Result<()> { Ok(()) }
    /// # async fn example(
    /// #     store: impl aftercommit_inbox::driver::LeaseStore,
    /// #     broker: std::sync::Arc<dyn Broker>,
    /// #     orders: Subscription,
    /// # ) -> Result<(), aftercommit_inbox::ConsumerError> {
    /// # #[derive(serde::Deserialize)] struct OrderPlaced { phone: String }
    /// # impl aftercommit_core::EventType for OrderPlaced { const TOPIC: &str = "orders"; const TYPE: &str = "order.placed"; }
    /// use aftercommit_inbox::{Consumer, Lease, LeaseRouter, shutdown_signal};
    ///
    /// async fn notify(order: &OrderPlaced, lease: Lease) -> anyhow::Result<()> {
    ///     Ok(send_sms(&order.phone, lease.idempotency_key()).await?)
    /// }
    ///
    /// let router = LeaseRouter::new().event(notify).ignore_others();
    /// Consumer::leased(store, router).lanes(200).run(broker, orders, shutdown_signal()).await
    /// # }
    /// ```
    #[must_use]
    pub fn leased(store: S, handler: impl LeaseHandler<S>) -> Self
    where
        S: LeaseStore,
    {
        let store = Arc::new(store);
        let leasing = Leasing::new(Arc::clone(&store), handler);
        Self::with_leasing(store, leasing)
    }

    /// Creates a consumer in [lease mode](Self::leased) whose handler calls another program with access to the same database. That
    /// program inserts the inbox record in the transaction of its work, so that **each message takes effect once**.
    ///
    /// A message is acknowledged only when its record is found, and is durable.
    ///
    /// - After a success without the record, the consumer looks for it for 10 s. The message then becomes a dead letter of the class
    ///   [unverified](aftercommit_core::FailureClass::Unverified), and its call is repeated only if an operator forces a replay. Three
    ///   such calls without a success between them [pause](crate::control) all instances.
    /// - After a crash, the deadline, a restart of the database or [`NoResponse`](crate::lease::NoResponse), an existing record counts
    ///   as a success.
    /// - After any other failure, a record may have been committed without the work. The message becomes a dead letter.
    ///
    /// A handler that names its [callee](LeaseHandler::callee) takes no lease for a first delivery, and can send
    /// [batches](Self::max_batch).
    ///
    /// The subscription must keep its [failures in the database](aftercommit_core::Subscription::failures_in_database). The handler
    /// returns an infrastructure failure only if it has sent nothing, and has no [writes](LeaseHandler::complete) of its own.
    ///
    /// ```no_run
    /// # async fn call_billing(order: u64, consumer: &str, id: &str) -> std::io::Result<()> { Ok(()) }
    /// # fn example(store: impl aftercommit_inbox::driver::LeaseStore) {
    /// use aftercommit_inbox::{Consumer, Lease, leased};
    ///
    /// async fn bill(order: u64, lease: Lease) -> std::io::Result<()> {
    ///     call_billing(order, lease.consumer().as_str(), lease.message_id().as_str()).await
    /// }
    ///
    /// let consumer = Consumer::verified(store, leased(bill)).accept_mixed_types();
    /// # }
    /// ```
    #[must_use]
    pub fn verified(store: S, handler: impl LeaseHandler<S>) -> Self
    where
        S: LeaseStore,
    {
        let store = Arc::new(store);
        let leasing = Leasing { is_verified: true, ..Leasing::new(Arc::clone(&store), handler) };
        Self::with_leasing(store, leasing)
    }

    fn with_leasing(store: Arc<S>, leasing: Leasing) -> Self {
        let handler = Arc::clone(&leasing.handler);
        let mut settings = Settings::default();
        settings.hooks.ignored_by_handler =
            Some(Arc::new(move |message| handler.circuit_breaker_ignores(message)));
        Self { store, mode: Arc::new(Mode::Leased(leasing)), retention: None, settings, on_dead_letter: None }
    }

    fn with(store: S, handler: AnyHandler) -> Self {
        let mode = Arc::new(Mode::Transactional(handler));
        let settings = Settings::default();
        Self { store: Arc::new(store), mode, retention: None, settings, on_dead_letter: None }
    }

    /// In lease mode, how long a lease lasts without renewal, and so how long a crashed instance delays its messages. It is
    /// renewed after a third of that. Default: 30 s; from 100 ms to 24 hours.
    #[must_use]
    pub const fn lease_duration(mut self, duration: Duration) -> Self {
        self.settings.lease = duration;
        self
    }

    /// Deletes this consumer's old inbox records in the background; see [`retention`](crate::retention). Takes a [`Retention`]
    /// or a [`Duration`]. Default: one that is [derived](Self::prune) from its sources.
    #[must_use]
    pub fn retention(mut self, retention: impl Into<Retention>) -> Self {
        self.retention = Some(retention.into());
        self
    }

    /// Whether it prunes its inbox if it has no [retention](Self::retention) of its own. Default: `true`.
    ///
    /// A record is kept for the time that [`Retention::for_sources`] derives. If that is unlimited or unknown, nothing is pruned.
    #[must_use]
    pub const fn prune(mut self, is_enabled: bool) -> Self {
        self.settings.pruning = if is_enabled { Pruning::Enabled } else { Pruning::Disabled };
        self
    }

    /// Whether its start waits for an unavailable database or broker, with a backoff of up to 5 s. Default: `true`.
    #[must_use]
    pub const fn wait_for_servers(mut self, is_enabled: bool) -> Self {
        self.settings.waits_for_servers = is_enabled;
        self
    }

    /// Keeps the backlog through an outage of what the handler calls. This is the default. After
    /// [`circuit_breaker_if`](Self::circuit_breaker_if), it extends the breaker to all transient failures again.
    ///
    /// A transient failure then spends an attempt only if another message of the source has succeeded, on any instance, since this
    /// one first failed or last spent one. Otherwise it is retried within 5 s. Five such failures in a row open the breaker: the
    /// consumer is not ready, and its retries take turns until a message succeeds.
    ///
    /// With failures in the database, fewer than five failing messages on an otherwise quiet source follow the retry policy instead.
    /// They repeat their last attempt when traffic returns, even as dead letters. Return [`Failure::poison`] if a message is at fault.
    ///
    /// ```no_run
    /// # use aftercommit_inbox::{Consumer, InboxStore};
    /// # fn example<S: InboxStore>(consumer: Consumer<S>) -> Consumer<S> {
    /// consumer.circuit_breaker().rate_limit(100, std::time::Duration::from_secs(1))
    /// # }
    /// ```
    #[must_use]
    pub const fn circuit_breaker(mut self) -> Self {
        self.settings.breaker.selection = Selection::All;
        self
    }

    /// Turns the [circuit breaker](Self::circuit_breaker) off. Every transient failure then spends an attempt, so a long outage
    /// dead-letters the backlog.
    #[must_use]
    pub const fn without_circuit_breaker(mut self) -> Self {
        self.settings.breaker.selection = Selection::None;
        self
    }

    /// Like [`circuit_breaker`](Self::circuit_breaker), for only those transient failures that the handler returns and `is_outage`
    /// selects. The others follow the retry policy.
    #[must_use]
    pub const fn circuit_breaker_if(mut self, is_outage: fn(&Failure) -> bool) -> Self {
        self.settings.breaker.selection = Selection::If(is_outage);
        self
    }

    /// Selects the messages that the handler accepts without doing its work, such as event types that it ignores. They also succeed
    /// during an outage, so the [circuit breaker](Self::circuit_breaker) must not count them. It never counts rejections and duplicates.
    #[must_use]
    pub fn circuit_breaker_ignores(
        mut self,
        is_ignored: impl Fn(&Message) -> bool + Send + Sync + 'static,
    ) -> Self {
        let earlier = self.settings.hooks.ignored.take();
        let is_ignored = move |message: &Message| {
            earlier.as_ref().is_some_and(|earlier| earlier(message)) || is_ignored(message)
        };
        self.settings.hooks.ignored = Some(Arc::new(is_ignored));
        self
    }

    /// How many failures in a row open the [circuit breaker](Self::circuit_breaker). On a quiet source with failures in the database,
    /// they must be those of different messages. On any other source, one slow message also opens it once it has been failing
    /// for `messages` × 5 s. Default: 5.
    #[must_use]
    pub const fn circuit_breaker_threshold(mut self, messages: u32) -> Self {
        self.settings.breaker.threshold = messages;
        self
    }

    /// Limits this instance to `messages` per period, evenly spaced, over all its lanes and subscriptions. Default: no limit.
    ///
    /// Retries, reruns and duplicates count. A lane waits before it begins a transaction or takes a lease. Batches are limited to
    /// one second's messages, and the default prefetch to one minute's.
    #[must_use]
    pub const fn rate_limit(mut self, messages: u32, per: Duration) -> Self {
        self.settings.rate_limit = Some(RateLimit { messages, per });
        self
    }

    /// How many handlers run concurrently.
    ///
    /// In transactional mode each borrows a connection while it works. Default: 4, or the pool's size less two if that is smaller. In lease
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
    ///
    /// In a [verified](Self::verified) consumer, it is the maximum number of messages per call. A failed call is halved.
    #[must_use]
    pub const fn max_batch(mut self, messages: usize) -> Self {
        self.settings.max_batch = messages;
        self
    }

    /// How long the oldest message of a batch may wait for the batch to fill. Default: 0; at most one hour.
    #[must_use]
    pub const fn max_wait(mut self, age: Duration) -> Self {
        self.settings.max_wait = age;
        self
    }

    /// The timeout of one handler call, or `None` for no timeout. Default: 60 s.
    ///
    /// On expiry the connection is closed and the attempt counts as failed. Keep it below the broker's acknowledgement
    /// timeout.
    #[must_use]
    pub const fn deadline(mut self, deadline: Option<Duration>) -> Self {
        self.settings.deadline = deadline;
        self
    }

    /// How long a graceful shutdown waits for work in flight. Default: 30 s; in lease mode, at least the
    /// [deadline](Self::deadline) plus 5 s.
    #[must_use]
    pub const fn shutdown_timeout(mut self, time: Duration) -> Self {
        self.settings.shutdown = time;
        self.settings.is_shutdown_set = true;
        self
    }

    /// How often the broker's topology is checked while running. A problem is checked again after at most 5 s. Default: 60 s.
    #[must_use]
    pub const fn check_every(mut self, time: Duration) -> Self {
        self.settings.check_every = time;
        self
    }

    /// Whether the consumer [declares](aftercommit_core::Broker::declare) its subscription again once its source has been missing for
    /// 20 s, or for [`check_every`](Self::check_every) if that is shorter. It reports the possible loss either way. With `true`, it also
    /// removes the bindings that its program has dropped. Default: `false`, and in a service whether that declares.
    #[must_use]
    pub const fn declare_when_missing(mut self, is_enabled: bool) -> Self {
        self.settings.declares_when_missing = Some(is_enabled);
        self
    }

    /// How often the [lag](crate::metric::LAG) is measured, or `None` for never. Each measurement opens a connection to
    /// the broker. With `None` and no retention, the source's [progress](crate::retention) is not recorded either. Default: 30 s.
    #[must_use]
    pub const fn lag_every(mut self, time: Option<Duration>) -> Self {
        self.settings.lag_every = time;
        self
    }

    /// Whether operators can [list and pause](crate::control) this instance. That takes a query every second, which keeps an idle
    /// database from suspending. Default: `true`.
    #[must_use]
    pub const fn operator_control(mut self, is_enabled: bool) -> Self {
        self.settings.operator_control = is_enabled;
        self
    }

    /// Keeps operators from rebuilding this consumer, for example because its handler has an effect that is no projection. The refusal
    /// quotes `reason`.
    #[must_use]
    pub fn refuse_rebuild(mut self, reason: impl Into<String>) -> Self {
        self.settings.rebuild_obstacle = Some(reason.into());
        self
    }

    /// How long a lane may go without beginning a transaction or calling a handler before [`Health`](crate::Health)
    /// reports it as stuck. Default: 15 min; must exceed the deadline.
    #[must_use]
    pub const fn stuck_after(mut self, time: Duration) -> Self {
        self.settings.stuck_after = time;
        self
    }

    /// How many bytes of received messages the consumer holds in memory, whatever their size and the number of partitions.
    /// Default: 64 MiB; at least 1 MiB.
    ///
    /// Half is for messages that are being handled or wait for a retry, and half for those received ahead. Decoded values
    /// are not counted. With very large messages, raise it to three times their size times the lanes, to keep all lanes busy.
    /// With [failures in the database](aftercommit_core::Subscription::failures_in_database), a quarter is first set aside for rows that are due.
    #[must_use]
    pub const fn memory_budget(mut self, bytes: usize) -> Self {
        self.settings.memory_budget = bytes;
        self
    }

    /// The maximum size of a body in bytes. A larger message is dead-lettered without being decoded. Default: 128 MiB.
    #[must_use]
    pub const fn max_body_size(mut self, bytes: usize) -> Self {
        self.settings.max_body_size = bytes;
        self
    }

    /// Adds a callback for each dead-lettered message, for example to raise an alert. It runs once the dead letter
    /// is stored, and must not block. A panic in it is caught and logged. A message that runs again and fails again is reported again.
    #[must_use]
    pub fn on_dead_letter(mut self, callback: impl Fn(&DeadLettered) + Send + Sync + 'static) -> Self {
        let earlier = self.on_dead_letter.take();
        self.on_dead_letter = Some(Arc::new(move |dead_letter| {
            if let Some(earlier) = &earlier {
                earlier(dead_letter);
            }
            callback(dead_letter);
        }));
        self
    }

    /// Whether it is in [lease mode](Self::leased).
    #[must_use]
    pub fn is_leased(&self) -> bool {
        self.mode.is_leased()
    }

    /// Whether it [verifies](Self::verified) the commits of another program.
    #[must_use]
    pub fn is_verified(&self) -> bool {
        self.mode.is_verified()
    }

    /// Whether its [circuit breaker](Self::circuit_breaker) is on.
    #[must_use]
    pub const fn has_circuit_breaker(&self) -> bool {
        !matches!(self.settings.breaker.selection, Selection::None)
    }

    /// Returns how long inbox records are kept, if a [retention](Self::retention) is set.
    #[must_use]
    pub fn retention_age(&self) -> Option<Duration> {
        self.retention.map(|retention| retention.age)
    }
}
