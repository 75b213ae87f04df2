//! Checks the database and the broker, and spawns the consumer's tasks.

use std::sync::Arc;
use std::time::Duration;

use aftercommit_core::{
    Broker, BrokerError, ConsumerName, Finding, Hint, Message, MessageId, RetryPolicy, Settlement, Severity,
    Signal, Subscription,
};
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

use crate::consumer::Consumer;
use crate::consumer::running::{LaneFailure, Running, Supervisor};
use crate::dispatch::Dispatch;
use crate::dispatch::blocked::Blocked;
use crate::error::ConsumerError;
use crate::handler::call::Mode;
use crate::health::gate::Gate;
use crate::health::{Busy, Health};
use crate::lane::Lane;
use crate::lane::batch_size::BatchSize;
use crate::lease::sessions::Sessions;
use crate::metrics::Metrics;
use crate::retention::Pruner;
use crate::settle::waiting::Waiting;
use crate::settle::{Dependencies, ResetAttempts, Settler};
use crate::store::{InboxStore, Session as _};

pub(crate) async fn start<S: InboxStore>(
    consumer: Consumer<S>,
    broker: Arc<dyn Broker>,
    mut subscription: Subscription,
) -> Result<Running, ConsumerError> {
    let Consumer { store, mode, retention, settings, on_parked } = consumer;
    let sizes = if mode.is_leased() {
        settings.lease_sizes(subscription.prefetch)?
    } else {
        settings.sizes(store.max_sessions(), subscription.prefetch)?
    };
    subscription.prefetch = Some(sizes.prefetch);
    store.check().await?;
    if let Mode::Leased(leasing) = &mode {
        leasing.store.check_leases().await?;
    }
    if let Some((retention, store)) = &retention {
        retention.apply_to(&mut subscription)?;
        store.check_retention().await?;
    }
    let topology = Signal::new("topology", "not checked yet");
    let refused = check_topology(&*broker, &subscription, &topology).await?;
    if !refused.is_empty() {
        return Err(ConsumerError::Topology(refused));
    }
    let publisher = broker.publisher().await?;
    let source = broker.source(&subscription).await?;
    let capabilities = source.capabilities();
    let max_delay = capabilities.delay.longest();
    let dispatch = Arc::new(if mode.is_leased() {
        Dispatch::with_free_lanes(sizes.lanes)
    } else {
        Dispatch::new(sizes.lanes)
    });
    let waiting = Waiting::new(&capabilities, Arc::clone(&dispatch));
    let has_tiers = has_tiers(&*broker, &subscription);
    warn_of_shortened_delays(&subscription.retry, has_tiers, max_delay);

    let stop = CancellationToken::new();
    let ended = CancellationToken::new();
    let gate = Gate::new("database");
    let name = subscription.consumer.clone();
    let metrics = Metrics::new(&name, broker.product());
    let reset_attempts = reset_attempts(Arc::clone(&store), name.clone());
    let retry = subscription.retry.clone();
    let settler = Settler::new(Dependencies {
        broker: Arc::clone(&broker),
        publisher,
        subscription: subscription.clone(),
        metrics: metrics.clone(),
        stop: stop.clone(),
        reset_attempts,
        waiting: waiting.clone(),
        on_parked,
    });
    let busy: Vec<Busy> = (0..sizes.lanes).map(|_| Busy::default()).collect();
    let health = Health {
        signals: [source.health(), gate.signal(), topology.clone()]
            .into_iter()
            .chain(settler.signals())
            .collect(),
        lanes: busy.clone(),
        waiting: waiting.clone(),
        stuck_after: settings.stuck_after,
        stop: stop.clone(),
        ended: ended.clone(),
    };

    let batch_size = Arc::new(BatchSize::new(settings.max_batch));
    let settings = Arc::new(settings);
    let lanes = TaskTracker::new();
    let lane_failure = LaneFailure::new(stop.clone());
    let sessions = mode.is_leased().then(|| Sessions::new(store.max_sessions()));
    let mut ready = Vec::with_capacity(sizes.lanes);
    for (index, busy) in busy.into_iter().enumerate() {
        // Opened now, so that a pool that is too small fails at startup.
        let session = if sessions.is_none() { Some(store.open().await?) } else { None };
        let lane = Lane {
            index,
            dispatch: Arc::clone(&dispatch),
            store: Arc::clone(&store),
            mode: mode.clone(),
            consumer: name.clone(),
            settings: Arc::clone(&settings),
            retry: retry.clone(),
            has_tiers,
            has_redelivery_hint: capabilities.hint != Hint::Never,
            max_delay,
            metrics: metrics.clone(),
            gate: gate.clone(),
            stop: stop.clone(),
            ended: ended.clone(),
            session,
            sessions: sessions.as_ref().map(Sessions::for_lane),
            held: None,
            consecutive_failures: 0,
            paused: None,
            settler: settler.clone(),
            busy,
            blocked: Blocked::default(),
            batch_size: Arc::clone(&batch_size),
            lookahead: 0,
        };
        ready.push(lane);
    }
    for lane in ready {
        let guard = lane_failure.guard();
        lanes.spawn(async move {
            lane.run().await;
            guard.disarm();
        });
    }
    lanes.close();
    if let Some((retention, store)) = retention {
        let (health, metrics) = (health.clone(), metrics.clone());
        let (prefetch, has_offsets) = (capabilities.prefetch, capabilities.settlement == Settlement::UpTo);
        Pruner { store, consumer: name.clone(), retention, metrics }.spawn(health, prefetch, has_offsets);
    }
    tokio::spawn(monitor_topology(broker, subscription, topology, settings.check_every, stop.clone()));
    tracing::info!(
        consumer = %name, lanes = sizes.lanes, max_batch = settings.max_batch, prefetch = sizes.prefetch,
        "the consumer is running"
    );
    let shutdown = settings.shutdown;
    let supervisor = Supervisor {
        source,
        dispatch,
        lanes,
        settler,
        gate,
        metrics,
        lane_failure,
        waiting,
        stop,
        ended,
        shutdown,
    };
    Ok(Running::new(supervisor, health, usize::from(sizes.prefetch)))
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
                Ok(mut session) => session.forget_attempts(&consumer, &id).await,
                Err(error) => Err(error),
            };
            if let Err(error) = result {
                // Harmless: a replay resets the counters too.
                tracing::warn!(message_id = %id, error = %error, "failed to reset the attempts of a dead-lettered message");
            }
        })
    })
}

/// The timeout of one topology check.
const CHECK_TIMEOUT: Duration = Duration::from_secs(30);

fn check_timed_out(broker: &dyn Broker) -> BrokerError {
    BrokerError::Backend {
        product: broker.product(),
        action: "check the topology",
        source: format!("timed out after {CHECK_TIMEOUT:?}").into(),
    }
}

/// Logs the warnings, updates the health signal, and returns the findings that refuse a start.
async fn check_topology(
    broker: &dyn Broker,
    subscription: &Subscription,
    topology: &Signal,
) -> Result<Vec<Finding>, BrokerError> {
    let checked = tokio::time::timeout(CHECK_TIMEOUT, broker.check(subscription)).await;
    let findings = checked.unwrap_or_else(|_| Err(check_timed_out(broker)))?;
    let (refused, warned): (Vec<_>, Vec<_>) =
        findings.into_iter().partition(|finding| finding.severity == Severity::Refuse);
    for finding in &warned {
        tracing::warn!(consumer = %subscription.consumer, "{finding}");
    }
    match refused.first() {
        None => topology.set_up(),
        Some(finding) => topology.set_down(finding.to_string()),
    }
    Ok(refused)
}

/// Repeats the topology check, since a binding may be deleted at any time. A refusal is logged and makes the consumer
/// not ready. Consumption continues, because messages that still arrive are handled correctly.
async fn monitor_topology(
    broker: Arc<dyn Broker>,
    subscription: Subscription,
    topology: Signal,
    every: Duration,
    stop: CancellationToken,
) {
    while stop.run_until_cancelled(tokio::time::sleep(every)).await.is_some() {
        match check_topology(&*broker, &subscription, &topology).await {
            Ok(findings) => {
                for finding in findings {
                    tracing::error!(consumer = %subscription.consumer, "the topology breaks the delivery guarantee: {finding}");
                }
            }
            // The source's health already reports an unreachable broker.
            Err(error) => {
                tracing::warn!(consumer = %subscription.consumer, error = %error, "failed to check the topology");
            }
        }
    }
}
