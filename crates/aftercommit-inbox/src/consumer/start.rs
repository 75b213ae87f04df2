//! Checks the database and the broker, and spawns the consumer's tasks.

use std::collections::HashSet;
use std::sync::Arc;
use std::time::Duration;

use aftercommit_core::budget::DEFAULT_MEMORY_BUDGET;
use aftercommit_core::{
    Broker, ConfigError, ConsumerName, Hint, IdSource, Message, MessageId, Publisher, RetryPolicy, Signal,
    Source, Subscription, inert,
};
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

use crate::consumer::Consumer;
use crate::consumer::lag::monitor_lag;
use crate::consumer::running::Running;
use crate::consumer::settings::Sizes;
use crate::consumer::supervisor::{LaneFailure, Supervisor};
use crate::consumer::topology::{check_topology, monitor_topology};
use crate::dispatch::Dispatch;
use crate::dispatch::blocked::Blocked;
use crate::early::EarlyEvents;
use crate::error::ConsumerError;
use crate::failures::{Poller, Scope, Storage, monitor_totals};
use crate::handler::call::{Mode, Spans};
use crate::handler::sequence::CurrentSource;
use crate::health::gate::Gate;
use crate::health::{Busy, SubscriptionHealth};
use crate::lane::Lane;
use crate::lane::batch_size::BatchSize;
use crate::lane::sessions::Sessions;
use crate::metrics::Metrics;
use crate::retention::Pruner;
use crate::settle::waiting::Waiting;
use crate::settle::{Dependencies, ResetAttempts, Settler};
use crate::store::{InboxStore, Session as _};

/// A subscription that has passed its checks and has consumed nothing yet.
struct Opened<S: InboxStore> {
    subscription: Subscription,
    sizes: Sizes,
    topology: Signal,
    publisher: Option<Box<dyn Publisher>>,
    /// With the part of the memory budget that is for its rows.
    storage: Option<(Arc<Storage>, usize)>,
    /// Whether another subscription has the same consumer name.
    shares_inbox: bool,
    source: Box<dyn Source>,
    /// One for each lane, unless the lanes share theirs.
    sessions: Vec<S::Session>,
}

pub(crate) async fn start<S: InboxStore>(
    consumer: Consumer<S>,
    broker: Arc<dyn Broker>,
    mut subscriptions: Vec<Subscription>,
) -> Result<Running, ConsumerError> {
    check_distinct(&subscriptions)?;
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
    let shared = (consumer.mode.is_leased() || subscriptions.len() > max_sessions)
        .then(|| Sessions::new(max_sessions));
    let mut opened = Vec::new();
    for (subscription, sizes) in subscriptions.iter().zip(sizes) {
        let shares_inbox =
            subscriptions.iter().filter(|other| other.consumer == subscription.consumer).count() > 1;
        opened.push(Opened {
            shares_inbox,
            ..open(&consumer, &*broker, subscription.clone(), sizes, shared.is_some()).await?
        });
    }
    let running =
        opened.into_iter().map(|opened| spawn(&consumer, Arc::clone(&broker), opened, shared.as_ref()));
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

/// Checks a subscription's topology, and opens its source, publisher and sessions.
async fn open<S: InboxStore>(
    consumer: &Consumer<S>,
    broker: &dyn Broker,
    mut subscription: Subscription,
    sizes: Sizes,
    shares_sessions: bool,
) -> Result<Opened<S>, ConsumerError> {
    let Consumer { store, settings, .. } = consumer;
    let storage = open_storage(&**store, &mut subscription).await?;
    subscription.is_new_consumer = !has_history(consumer, &subscription.consumer).await;
    let topology = Signal::new("topology", "not checked yet");
    let refused = check_topology(broker, &subscription, &topology).await?;
    if !refused.is_empty() {
        return Err(ConsumerError::Topology(refused));
    }
    let publisher = if storage.is_none() { Some(broker.publisher().await?) } else { None };
    let source = broker.source(&subscription).await?;
    if settings.ids.source == IdSource::Position && !source.capabilities().has_positions {
        let reason =
            format!("messages on {} have no unique position; choose another IdSource", broker.product());
        return Err(ConfigError::Invalid { what: "IdSource::Position", reason }.into());
    }
    // Opened now, so that a pool that is too small fails at startup.
    let mut sessions = Vec::new();
    while !shares_sessions && sessions.len() < sizes.lanes {
        sessions.push(store.open().await?);
    }
    Ok(Opened { subscription, sizes, topology, publisher, storage, shares_inbox: false, source, sessions })
}

/// Checks the failure tables if the subscription uses them, and takes their part of its memory budget.
async fn open_storage(
    store: &impl InboxStore,
    subscription: &mut Subscription,
) -> Result<Option<(Arc<Storage>, usize)>, ConsumerError> {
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
    Ok(Some((Storage::new(failures, Scope::of(subscription)), for_rows)))
}

/// Whether the inbox shows that the consumer has handled a message. An unreadable inbox does not prevent the start: the lanes report
/// it and wait.
async fn has_history<S: InboxStore>(consumer: &Consumer<S>, name: &ConsumerName) -> bool {
    let Consumer { store, retention, .. } = consumer;
    matches!(store.is_empty_for(name).await, Ok(false))
        || retention.is_some() && matches!(store.pruned_through(name).await, Ok(Some(_)))
}

fn spawn<S: InboxStore>(
    consumer: &Consumer<S>,
    broker: Arc<dyn Broker>,
    opened: Opened<S>,
    shared_sessions: Option<&Sessions<S::Session>>,
) -> Running {
    let Consumer { store, mode, retention, settings, on_parked } = consumer;
    let Opened { subscription, sizes, topology, publisher, storage, shares_inbox, source, mut sessions } =
        opened;
    let capabilities = source.capabilities();
    let max_delay = capabilities.delay.longest();
    let dispatch = Arc::new(Dispatch::new(sizes.lanes));
    let waiting = Waiting::new(&capabilities, Arc::clone(&dispatch));
    let has_tiers = storage.is_none() && has_tiers(&*broker, &subscription);
    if storage.is_none() {
        warn_of_shortened_delays(&subscription.retry, has_tiers, max_delay);
    }

    let stop = CancellationToken::new();
    let ended = CancellationToken::new();
    let gate = Gate::new("database");
    let name = subscription.consumer.clone();
    let metrics = Metrics::new(&name, broker.product());
    let reset_attempts = reset_attempts(Arc::clone(store), name.clone());
    let retry = subscription.retry.clone();
    let settler = Settler::new(Dependencies {
        broker: Arc::clone(&broker),
        publisher,
        subscription: subscription.clone(),
        metrics: metrics.clone(),
        stop: stop.clone(),
        reset_attempts,
        max_delay,
        waiting: waiting.clone(),
        on_parked: on_parked.clone(),
    });
    let poller = storage.clone().map(|(storage, bytes)| {
        Poller::new(storage, Arc::clone(&dispatch), metrics.clone(), settings, sizes, bytes)
    });
    let storage = storage.map(|(storage, _)| storage);
    let early = EarlyEvents::new(&capabilities, &retry);
    let busy: Vec<Busy> = (0..sizes.lanes).map(|_| Busy::default()).collect();
    let health = SubscriptionHealth {
        name: format!("{name} on {}", subscription.source),
        signals: [source.health(), gate.signal(), topology.clone()]
            .into_iter()
            .chain(settler.signals())
            .chain(poller.as_ref().map(Poller::health))
            .collect(),
        lanes: busy.clone(),
        waiting: waiting.clone(),
        stuck_after: settings.stuck_after,
        stop: stop.clone(),
        ended: ended.clone(),
    };

    let batch_size = Arc::new(BatchSize::new(settings.max_batch));
    let settings = Arc::new(settings.clone());
    let spans = Arc::new(Spans { system: broker.product(), subscription: subscription.clone() });
    let lanes = TaskTracker::new();
    let lane_failure = LaneFailure::new(stop.clone());
    for (index, busy) in busy.into_iter().enumerate() {
        let lane = Lane {
            index,
            dispatch: Arc::clone(&dispatch),
            store: Arc::clone(store),
            mode: mode.clone(),
            consumer: name.clone(),
            settings: Arc::clone(&settings),
            retry: retry.clone(),
            storage: storage.clone(),
            early: early.clone(),
            has_tiers,
            has_redelivery_hint: capabilities.hint != Hint::Never,
            max_delay,
            metrics: metrics.clone(),
            spans: Arc::clone(&spans),
            gate: gate.clone(),
            stop: stop.clone(),
            ended: ended.clone(),
            session: sessions.pop(),
            sessions: shared_sessions.map(Sessions::for_lane),
            held: None,
            consecutive_failures: 0,
            paused: None,
            settler: settler.clone(),
            busy,
            blocked: Blocked::default(),
            batch_size: Arc::clone(&batch_size),
            lookahead: 0,
            take_limit: usize::MAX,
        };
        let source = CurrentSource { name: subscription.source.as_str().into(), shares_inbox };
        lanes.spawn(lane_failure.watch(source.scope(Box::pin(lane.run()))));
    }
    lanes.close();
    let background = TaskTracker::new();
    if let (Some(storage), Some(poller)) = (storage.clone(), poller) {
        tokio::spawn(monitor_totals(storage, broker.product(), stop.clone()));
        background.spawn(lane_failure.watch(poller.run(stop.clone(), lanes.clone())));
    } else {
        background.spawn(lane_failure.watch(early.run(
            Arc::clone(&dispatch),
            settler.clone(),
            metrics.clone(),
            lanes.clone(),
        )));
    }
    background.close();
    if let Some((retention, store)) = retention.clone() {
        let (health, metrics) = (health.clone(), metrics.clone());
        Pruner { store, consumer: name.clone(), retention, metrics }.spawn(health, capabilities);
    }
    tokio::spawn(monitor_lag(Arc::clone(&broker), subscription.clone(), settings.lag_every, stop.clone()));
    tokio::spawn(monitor_topology(broker, subscription, topology, settings.check_every, stop.clone()));
    tracing::info!(
        consumer = %name, lanes = sizes.lanes, max_batch = settings.max_batch, prefetch = sizes.prefetch,
        "the consumer is running"
    );
    let counts = metrics.counts();
    let supervisor = Supervisor {
        source,
        dispatch,
        lanes,
        background,
        settler,
        gate,
        metrics,
        lane_failure,
        waiting,
        stop,
        ended,
        storage,
        settings,
    };
    Running::new(health, counts, supervisor.spawn(usize::from(sizes.prefetch)))
}

/// Whether the broker has retry tiers. A broker that delays redeliveries in the source itself has none.
fn has_tiers(broker: &dyn Broker, subscription: &Subscription) -> bool {
    let has = |tier: &Duration| broker.again(subscription, Message::default(), *tier).is_some();
    subscription.retry.tiers().iter().all(has)
}

fn warn_of_shortened_delays(retry: &RetryPolicy, has_tiers: bool, longest: Duration) {
    let tiers = if has_tiers { None } else { retry.tiers().last().copied() };
    let wanted = retry.longest_held().max(tiers.unwrap_or_default());
    if wanted > longest {
        tracing::warn!(
            ?wanted,
            ?longest,
            "the broker cannot delay a retry as long as the retry policy specifies; it will be redelivered earlier"
        );
    }
}

/// Returns the callback that resets a dead-lettered message's counters. It runs outside the lanes, on its own
/// connection.
fn reset_attempts<S: InboxStore>(store: Arc<S>, consumer: ConsumerName) -> ResetAttempts {
    // One at a time, so that a stream of poison messages cannot exhaust the application's pool.
    let lock = Arc::new(tokio::sync::Mutex::new(()));
    Arc::new(move |id: MessageId| {
        let (store, consumer, lock) = (Arc::clone(&store), consumer.clone(), Arc::clone(&lock));
        Box::pin(async move {
            let _guard = lock.lock().await;
            let result = match store.open().await {
                Ok(mut session) => session.record_dead_letter(&consumer, &id).await,
                Err(error) => Err(error),
            };
            if let Err(error) = result {
                // Harmless: a replay resets the counters too.
                tracing::warn!(message_id = %inert(&id), error = %inert(&error), "failed to reset the attempts of a dead-lettered message");
            }
        })
    })
}
