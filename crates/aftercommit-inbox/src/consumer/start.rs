//! Checks the settings, the database and the broker, and starts each subscription.

use std::collections::HashSet;
use std::sync::Arc;

use aftercommit_core::budget::DEFAULT_MEMORY_BUDGET;
use aftercommit_core::{Broker, ConfigError, ConsumerName, Signal, Subscription};

use crate::breaker::Breaker;
use crate::consumer::Consumer;
use crate::consumer::advice::Load;
use crate::consumer::running::Running;
use crate::consumer::settings::Sizes;
use crate::consumer::topology::check_topology;
use crate::consumer::worker::{Shared, Worker};
use crate::control::Agent;
use crate::error::ConsumerError;
use crate::failures::FailureStore;
use crate::handler::mode::Mode;
use crate::health::SubscriptionHealth;
use crate::lane::sessions::Sessions;
use crate::lease::new_token;
use crate::metrics::Metrics;
use crate::rate_limit::Limiter;
use crate::store::InboxStore;

impl<S: InboxStore> Consumer<S> {
    /// Checks the database and the broker, and starts consuming.
    ///
    /// # Errors
    /// [`ConsumerError`], naming the setting, table, queue or privilege that is missing or wrong. Nothing was consumed.
    ///
    /// # Cancel safety
    /// A dropped future has consumed nothing.
    pub async fn start(
        self,
        broker: Arc<dyn Broker>,
        subscription: Subscription,
    ) -> Result<Running, ConsumerError> {
        self.start_all(broker, [subscription]).await
    }

    /// Like [`start`](Self::start), for several subscriptions with this handler. They share one health, one shutdown, the
    /// memory budget and the pool; each has its own [lanes](Self::lanes). For different handlers, use [`Running::join`].
    ///
    /// Subscriptions with the same consumer name share an inbox, so ids must be unique across their sources.
    ///
    /// # Errors
    /// As [`start`](Self::start), and if there is no subscription or one is repeated. None has consumed anything.
    ///
    /// # Cancel safety
    /// A dropped future has consumed nothing.
    pub async fn start_all(
        self,
        broker: Arc<dyn Broker>,
        subscriptions: impl IntoIterator<Item = Subscription>,
    ) -> Result<Running, ConsumerError> {
        start(self, broker, Vec::from_iter(subscriptions)).await
    }

    /// Starts and runs until `until` is ready, then shuts down gracefully: starts no further handler,
    /// commits and acknowledges finished work, and releases the other messages for redelivery.
    ///
    /// # Errors
    /// [`ConsumerError`] if startup fails, the consumer fails while running, or the shutdown times out.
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

    /// Like [`run`](Self::run), for several subscriptions; see [`start_all`](Self::start_all).
    ///
    /// ```no_run
    /// # use aftercommit_core::{Broker, Subscription};
    /// # use aftercommit_inbox::{Consumer, InboxStore, Router, shutdown_signal};
    /// # async fn example<S: InboxStore>(store: S, router: Router<S>, broker: std::sync::Arc<dyn Broker>)
    /// # -> Result<(), Box<dyn std::error::Error>> {
    /// let subscriptions = [Subscription::new("billing", "orders")?, Subscription::new("billing", "refunds")?];
    /// Consumer::new(store, router).run_all(broker, subscriptions, shutdown_signal()).await?;
    /// # Ok(()) }
    /// ```
    ///
    /// # Errors
    /// As [`run`](Self::run). A failure of one subscription shuts the others down.
    ///
    /// # Cancel safety
    /// Dropping the future begins a graceful shutdown in the background.
    pub async fn run_all(
        self,
        broker: Arc<dyn Broker>,
        subscriptions: impl IntoIterator<Item = Subscription>,
        until: impl Future<Output = ()> + Send,
    ) -> Result<(), ConsumerError> {
        let running = self.start_all(broker, subscriptions).await?;
        running.until(until).await
    }
}

async fn start<S: InboxStore>(
    mut consumer: Consumer<S>,
    broker: Arc<dyn Broker>,
    mut subscriptions: Vec<Subscription>,
) -> Result<Running, ConsumerError> {
    check_distinct(&subscriptions)?;
    consumer
        .settings
        .resolve(consumer.mode.is_leased(), consumer.retention.as_ref().map(|(retention, _)| retention));
    let sizes = share_limits(&consumer, &mut subscriptions)?;
    consumer.store.check().await?;
    if let Mode::Leased(leasing) = &consumer.mode {
        leasing.store.check_leases().await?;
    }
    if let Some((retention, store)) = &consumer.retention {
        subscriptions.iter_mut().try_for_each(|subscription| retention.apply_to(subscription))?;
        store.check_retention().await?;
    }
    // Where lanes can outnumber the connections, they borrow them, so that the pool keeps its reserve.
    let max_sessions = consumer.store.max_sessions();
    let sessions = (consumer.mode.is_leased() || subscriptions.len() > max_sessions)
        .then(|| Sessions::new(max_sessions));
    let limiter = consumer.settings.rate_limit.map(Limiter::new).transpose()?.map(Arc::new);
    let shared = Arc::new(Shared { consumer, broker, sessions, limiter });
    // Nothing is consumed until every subscription has passed its checks.
    let (instance, mut prepared) = (new_token(), Vec::new());
    for (subscription, sizes) in subscriptions.iter().zip(sizes) {
        let shares_inbox =
            subscriptions.iter().filter(|other| other.consumer == subscription.consumer).count() > 1;
        let mut worker = prepare(Arc::clone(&shared), subscription.clone(), sizes, shares_inbox).await?;
        let agent = match shared
            .consumer
            .store
            .consumer_control()
            .filter(|_| shared.consumer.settings.operator_control)
        {
            Some(store) => Some(
                Agent::start(store, subscription, &instance, worker.health.clone(), worker.metrics.counts())
                    .await?,
            ),
            None => None,
        };
        let opened = if worker.health.pause.any() { None } else { Some(worker.open().await?) };
        prepared.push((worker, agent, opened));
    }
    let running = prepared.into_iter().map(|(worker, agent, opened)| worker.spawn(agent, opened));
    running.reduce(Running::join).ok_or(ConfigError::Empty { what: "the list of subscriptions" }.into())
}

fn check_distinct(subscriptions: &[Subscription]) -> Result<(), ConfigError> {
    let mut seen = HashSet::new();
    let repeated = subscriptions.iter().find(|one| !seen.insert((&one.consumer, &one.source)));
    repeated.map_or(Ok(()), |one| {
        let reason = format!("{} on {} is listed twice; remove one", one.consumer, one.source);
        Err(ConfigError::Invalid { what: "the list of subscriptions", reason })
    })
}

/// Divides the pool and the memory budget equally among the subscriptions, and sets their prefetch.
fn share_limits<S: InboxStore>(
    consumer: &Consumer<S>,
    subscriptions: &mut [Subscription],
) -> Result<Vec<Sizes>, ConfigError> {
    let Consumer { store, mode, settings, .. } = consumer;
    let count = subscriptions.len();
    let share = |subscription: &mut Subscription| {
        let sizes = if mode.is_leased() {
            settings.lease_sizes(subscription.prefetch)?
        } else {
            settings.sizes(store.max_sessions() / count, subscription.prefetch)?
        };
        subscription.prefetch = Some(sizes.prefetch);
        subscription.memory_budget = Some(settings.memory_budget / count);
        Ok(sizes)
    };
    subscriptions.iter_mut().map(share).collect()
}

/// Checks a subscription's tables and topology.
async fn prepare<S: InboxStore>(
    shared: Arc<Shared<S>>,
    mut subscription: Subscription,
    sizes: Sizes,
    shares_inbox: bool,
) -> Result<Worker<S>, ConsumerError> {
    let Shared { consumer, broker, .. } = &*shared;
    let failures = open_storage(&*consumer.store, &mut subscription).await?;
    subscription.is_new_consumer = !has_history(consumer, &subscription.consumer).await;
    subscription.orders_keyless = consumer.settings.ordered_keyless || consumer.settings.hooks.key.is_some();
    let topology = Signal::new("topology", "not checked yet");
    let refused = check_topology(&**broker, &subscription, &topology).await?;
    if !refused.is_empty() {
        return Err(ConsumerError::Topology(refused));
    }
    let name = format!("{} on {}", subscription.consumer, subscription.source);
    Ok(Worker {
        health: SubscriptionHealth::new(name, vec![topology.clone()], consumer.settings.stuck_after),
        metrics: Metrics::new(&subscription.consumer, broker.product()),
        breaker: Arc::new(Breaker::new(consumer.settings.breaker, &subscription, broker.product())),
        intake: Arc::default(),
        load: Load::default(),
        has_opened: false,
        shared,
        subscription,
        sizes,
        shares_inbox,
        failures,
        topology,
    })
}

/// Checks the failure tables if the subscription uses them, and takes their part of its memory budget.
async fn open_storage(
    store: &impl InboxStore,
    subscription: &mut Subscription,
) -> Result<Option<(Arc<dyn FailureStore>, usize)>, ConsumerError> {
    if subscription.has_failures_at_broker() {
        if subscription.retry.dead_letters_block() {
            let reason =
                "a dead letter at the broker cannot block its key; add Subscription::failures_in_database"
                    .to_owned();
            return Err(ConfigError::Invalid { what: "blocking_dead_letters", reason }.into());
        }
        return Ok(None);
    }
    let Some(failures) = store.failure_store() else {
        let reason = format!(
            "the {} store has no failure table; implement InboxStore::failure_store, or remove the call",
            store.product()
        );
        return Err(ConfigError::Invalid { what: "failures_in_database", reason }.into());
    };
    failures.check().await?;
    let budget = subscription.memory_budget.get_or_insert(DEFAULT_MEMORY_BUDGET);
    let for_rows = *budget / 4;
    *budget -= for_rows;
    Ok(Some((failures, for_rows)))
}

/// Whether the inbox shows that the consumer has handled a message. An unreadable inbox does not prevent the start: the lanes report
/// it and wait.
async fn has_history<S: InboxStore>(consumer: &Consumer<S>, name: &ConsumerName) -> bool {
    let Consumer { store, retention, .. } = consumer;
    matches!(store.is_empty_for(name).await, Ok(false))
        || retention.is_some() && matches!(store.pruned_through(name).await, Ok(Some(_)))
}
