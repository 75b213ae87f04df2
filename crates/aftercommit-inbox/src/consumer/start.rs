//! Checks the settings, the database and the broker, and starts each subscription.

use std::collections::HashSet;
use std::pin::pin;
use std::sync::{Arc, Once};

use aftercommit_core::driver::broker::check_failure_storage;
use aftercommit_core::driver::{Choice, chain, inert};
use aftercommit_core::{BoxFuture, Broker, ConfigError, KeyOrder, Subscription};
use tokio::time::sleep;
use tokio_util::sync::CancellationToken;

use crate::backoff::outage_backoff;
use crate::consumer::advice::{Advisor, Limits, Load};
use crate::consumer::handle::Running;
use crate::consumer::worker::{Shared, Worker};
use crate::consumer::{AnyConsumer, Consumer};
use crate::deployment::choices::{Candidate, Reviewer, Syntax, keep_recorded_order};
use crate::deployment::start::{Details, Startup, rebuild_obstacle};
use crate::deployment::{Wiring, has_inbox};
use crate::error::ConsumerError;
use crate::failures::{Storage, other_routes};
use crate::health::SubscriptionHealth;
use crate::lane::sessions::Sessions;
use crate::lease::new_token;
use crate::maintenance::Maintenance;
use crate::maintenance::topology::TopologyCheck;
use crate::metrics::Metrics;
use crate::rate_limit::Limiter;
use crate::retention::{Intake, Pruning, REPUBLISHING_TIME, Retention};
use crate::settings::Sizes;
use crate::store::InboxStore;

impl<S: InboxStore> Consumer<S> {
    /// Checks the database and the broker, and starts consuming. It [waits](Self::wait_for_servers) while one is unavailable.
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
        start_boxed(self.erased(), broker, subscriptions.into_iter().collect(), CancellationToken::new())
            .await
    }

    fn erased(self) -> AnyConsumer {
        let Self { store, mode, retention, settings, on_dead_letter } = self;
        AnyConsumer { store, mode, retention, settings, on_dead_letter }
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
        self.run_all(broker, [subscription], until).await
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
        let mut until = pin!(until);
        let stop = CancellationToken::new();
        let mut start = start_boxed(self.erased(), broker, subscriptions.into_iter().collect(), stop.clone());
        // Polled during the startup too, because a signal is lost until its future has been polled.
        tokio::select! {
            biased;
            () = &mut until => {
                stop.cancel();
                match start.await {
                    Ok(running) => running.until(async {}).await,
                    // A shutdown during an outage is no error.
                    Err(error) if error.is_retryable() => Ok(()),
                    Err(error) => Err(error),
                }
            }
            running = &mut start => running?.until(until).await,
        }
    }
}

/// An `async fn` would be compiled again in the caller's crate, and with it the lanes.
fn start_boxed(
    consumer: AnyConsumer,
    broker: Arc<dyn Broker>,
    subscriptions: Vec<Subscription>,
    stop: CancellationToken,
) -> BoxFuture<'static, Result<Running, ConsumerError>> {
    Box::pin(async move {
        let mut failures = 0;
        loop {
            let error = match start(consumer.clone(), Arc::clone(&broker), subscriptions.clone()).await {
                Err(error) if error.is_retryable() && consumer.settings.waits_for_servers => error,
                result => return result,
            };
            tracing::warn!("waiting for a server: {}", inert(chain(&error)));
            stop.run_until_cancelled(sleep(outage_backoff(failures))).await.ok_or(error)?;
            failures = failures.saturating_add(1);
        }
    })
}

async fn start(
    mut consumer: AnyConsumer,
    broker: Arc<dyn Broker>,
    mut subscriptions: Vec<Subscription>,
) -> Result<Running, ConsumerError> {
    consumer.mode.check_routes(consumer.settings.accepts_mixed_types)?;
    check_distinct(&subscriptions)?;
    subscriptions.iter().try_for_each(|subscription| check_failure_storage(&*broker, subscription))?;
    if consumer.mode.is_verified() && subscriptions.iter().any(Subscription::has_failures_at_broker) {
        return Err(cannot_verify(
            "a dead letter at the broker can be lost with its delivery; remove Subscription::failures_at_broker",
        ));
    }
    if consumer.mode.is_verified() && !consumer.settings.operator_control {
        return Err(cannot_verify("it must be able to pause itself; enable Consumer::operator_control"));
    }
    consumer.settings.resolve(consumer.mode.is_leased());
    let sizes = share_limits(&consumer, &mut subscriptions)?;
    consumer.store.check().await?;
    let keyless_orders = apply_defaults(&mut consumer, &*broker, &mut subscriptions).await?;
    if let Some(retention) = &consumer.retention {
        subscriptions.iter_mut().try_for_each(|subscription| retention.apply_to(subscription))?;
        // A duplicate may be applied while its original waits.
        consumer.settings.max_retry_after = consumer.settings.max_retry_after.min(retention.age / 2);
    }
    let routes = consumer.mode.routes().unwrap_or_default();
    subscriptions.iter_mut().for_each(|subscription| subscription.identify_handler(&routes));
    let mut startup = Startup::begin(&consumer, &*broker, &subscriptions).await?;
    consumer.settings.ticks = consumer.store.shared_state().ticks;
    let sessions = Sessions::new(&*consumer.store, !consumer.mode.is_leased());
    let limiter = consumer.settings.rate_limit.map(Limiter::new).transpose()?.map(Arc::new);
    let shared = Arc::new(Shared { consumer, broker, sessions, limiter });
    // Nothing is consumed until every subscription has passed its checks.
    let instance = new_token();
    let mut prepared = Vec::new();
    for (index, (subscription, sizes)) in subscriptions.iter().zip(sizes).enumerate() {
        let shares_inbox =
            subscriptions.iter().filter(|other| other.consumer == subscription.consumer).count() > 1;
        let keeps_keyless_order = keyless_orders[index];
        let (mut worker, maintenance) = prepare(
            Arc::clone(&shared),
            subscription.clone(),
            &instance,
            sizes,
            shares_inbox,
            keeps_keyless_order,
        )
        .await?;
        worker.settings.second_inbox = startup.second_inbox(subscription);
        worker.settings.original_source = startup.original_source(subscription, &*shared.broker);
        let details = Details {
            routes: &routes,
            has_inbox: !worker.subscription.is_new_consumer,
            settings: &worker.settings,
            retention: shared.consumer.retention_age(),
        };
        startup.compare(&*shared.broker, (index, subscription), details).await?;
        let opened = if worker.health.pause.any() { None } else { Some(worker.open().await?) };
        prepared.push((worker, maintenance, opened));
    }
    startup.finish().await?;
    let mut has_new_types = false;
    for (_, maintenance, _) in &mut prepared {
        maintenance.register().await?;
        has_new_types |= maintenance.record_first_wiring().await?;
    }
    if has_new_types {
        sleep(other_routes::MAX_AGE).await;
    }
    for (worker, ..) in &mut prepared {
        worker.prepare_run().await?;
    }
    let running = prepared.into_iter().map(|(worker, maintenance, opened)| worker.spawn(maintenance, opened));
    running.reduce(Running::join).ok_or(ConfigError::Empty { what: "the list of subscriptions" }.into())
}

/// Completes the settings that depend on the record of the deployment or on the broker. Returns for each subscription whether it
/// keeps a recorded order of its messages without a key.
async fn apply_defaults(
    consumer: &mut AnyConsumer,
    broker: &dyn Broker,
    subscriptions: &mut [Subscription],
) -> Result<Vec<bool>, ConsumerError> {
    let pruning = consumer.settings.pruning;
    let derives_retention =
        consumer.retention.is_none() && matches!(pruning, Pruning::Unstated | Pruning::Enabled);
    let default_republishing =
        (derives_retention && pruning == Pruning::Unstated).then_some(REPUBLISHING_TIME);
    let records = consumer.store.consumer_control().deployments().await?;
    let mut choices = Vec::new();
    let mut keyless_orders = Vec::new();
    for subscription in &mut *subscriptions {
        keyless_orders.push(keep_recorded_order(&records, broker, subscription, &consumer.settings));
        let candidate = Candidate { subscription, syntax: Syntax::Rust, default_republishing };
        let review = Reviewer::new(&*consumer.store, broker, candidate).review().await?;
        Choice::add_new(&mut choices, review.choices);
    }
    if !choices.is_empty() {
        return Err(ConsumerError::Unstated(choices));
    }
    if derives_retention {
        consumer.retention =
            match Retention::for_sources(broker, &subscriptions.iter().collect::<Vec<_>>()).await {
                Err(error) if error.is_retryable() => return Err(error.into()),
                // The check of the topology reports a missing source with its fix.
                retention => retention.unwrap_or_default(),
            };
    }
    Ok(keyless_orders)
}

fn cannot_verify(reason: &str) -> ConsumerError {
    ConfigError::Invalid { what: "the verified consumer", reason: reason.to_owned() }.into()
}

fn check_distinct(subscriptions: &[Subscription]) -> Result<(), ConfigError> {
    let mut seen = HashSet::new();
    for Subscription { consumer, source, .. } in subscriptions {
        if !seen.insert((consumer, source)) {
            let reason = format!("{consumer} on {source} is listed twice; remove one");
            return Err(ConfigError::Invalid { what: "the list of subscriptions", reason });
        }
    }
    Ok(())
}

/// Divides the pool and the memory budget equally among the subscriptions, and sets their prefetch.
fn share_limits(
    consumer: &AnyConsumer,
    subscriptions: &mut [Subscription],
) -> Result<Vec<Sizes>, ConfigError> {
    let AnyConsumer { store, mode, settings, .. } = consumer;
    let count = subscriptions.len();
    let share = |subscription: &mut Subscription| {
        let sizes = if mode.is_leased() {
            settings.lease_sizes(mode.is_verified(), subscription.prefetch)?
        } else {
            settings.sizes(store.max_sessions() / count, subscription.prefetch)?
        };
        subscription.prefetch = Some(sizes.prefetch);
        subscription.memory_budget = Some(settings.memory_budget / count);
        Ok(sizes)
    };
    subscriptions.iter_mut().map(share).collect()
}

/// Checks a subscription's topology, and reads its pause.
async fn prepare(
    shared: Arc<Shared>,
    mut subscription: Subscription,
    instance: &str,
    sizes: Sizes,
    shares_inbox: bool,
    keeps_keyless_order: bool,
) -> Result<(Worker, Maintenance), ConsumerError> {
    let Shared { consumer, broker, .. } = &*shared;
    let mut settings = consumer.settings.clone();
    let orders_keyless = subscription.order() == KeyOrder::WithKeyless;
    if orders_keyless && !settings.orders_keyless() {
        settings.keyless_warning = Some(Arc::new(Once::new()));
    }
    if orders_keyless || keeps_keyless_order {
        settings.ordered_keyless = Some(true);
    }
    if subscription.requires_order && settings.hooks.key.is_some() {
        tracing::info!(
            "{} derives its keys from the messages, so each key is ordered only within a queue or partition of {}",
            subscription.name(),
            subscription.source
        );
    }
    let failures = Storage::open(consumer, broker.product(), &mut subscription, &settings).await?;
    subscription.is_new_consumer = !has_inbox(&*consumer.store, &subscription.consumer).await?;
    subscription.orders_keyless = settings.orders_keyless() || settings.hooks.key.is_some();
    settings.rebuild_obstacle = rebuild_obstacle(consumer);
    let topology = TopologyCheck::new(consumer.store.shared_state().unchecked);
    let refused = topology.run(&**broker, &subscription).await?;
    if !refused.is_empty() {
        return Err(ConsumerError::Topology(refused));
    }
    let name = format!("{} on {}", subscription.consumer, subscription.source);
    let AnyConsumer { store, retention, mode, .. } = consumer;
    let limits = Limits {
        lanes: sizes.lanes,
        max_batch: settings.max_batch,
        prefetch: sizes.prefetch,
        can_add_lanes: store.max_sessions() > 1,
        ordered_keyless: settings.orders_keyless(),
    };
    // In lease mode the lanes wait for their handlers, and with a rate limit a growing lag is intended.
    let has_advice = !mode.is_leased() && settings.rate_limit.is_none();
    let reports_progress = retention.is_some() || settings.lag_every.is_some();
    let load = Load::default();
    let intake = Arc::new(Intake::new(reports_progress));
    let routes = mode.routes().unwrap_or_default();
    let maintenance = Maintenance {
        wiring: Wiring::new(&subscription, &routes),
        ignored_types: routes.into_iter().filter(|it| it.is_ignored).filter_map(|it| it.event_type).collect(),
        broker: Arc::clone(broker),
        subscription: subscription.clone(),
        instance: instance.to_owned(),
        settings: settings.clone(),
        health: SubscriptionHealth::new(name, vec![topology.signal.clone()], settings.stuck_after),
        metrics: Metrics::new(&subscription.consumer, broker.product()),
        topology,
        advisor: has_advice.then(|| Advisor::new(load.clone(), limits)),
        intake: reports_progress.then(|| Arc::clone(&intake)),
        store: store.clone(),
        control: store.consumer_control(),
        failures: failures.stores_failures.then(|| failures.clone()),
        retention: *retention,
    };
    maintenance.read_first_pause().await?;
    let worker = Worker {
        health: maintenance.health.clone(),
        metrics: maintenance.metrics.clone(),
        intake,
        load,
        shared,
        subscription,
        settings,
        sizes,
        shares_inbox,
        failures,
        rebuild: None,
    };
    Ok((worker, maintenance))
}
