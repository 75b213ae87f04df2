//! Assembles a run: one subscription's source, lanes and settler, from a start or resume until a pause or the shutdown.

use std::sync::Arc;
use std::time::Duration;

use aftercommit_core::driver::inert;
use aftercommit_core::{
    Broker, ConfigError, ConsumerName, IdSource, Message, MessageId, Order, RetryPolicy, Subscription,
};
use tokio::time::Instant;
use tokio_util::task::TaskTracker;

use crate::batch_members::Receipts;
use crate::batch_members::acknowledgements::Acknowledgements;
use crate::consumer::AnyConsumer;
use crate::consumer::losses::Recorder;
use crate::consumer::receive_loop::{LaneFailure, ReceiveLoop};
use crate::consumer::worker::{Opened, Shared, Worker};
use crate::decide::Policy;
use crate::dispatch::Dispatch;
use crate::error::ConsumerError;
use crate::failures::Poller;
use crate::handler::sequence::{CurrentSource, SOURCE};
use crate::health::gate::Gate;
use crate::health::{Busy, RunHealth};
use crate::lane::Lane;
use crate::lane::batch_size::BatchSize;
use crate::lane::connection::Connection;
use crate::lane::context::Context;
use crate::lease::stalled::Completions;
use crate::scheduler::Scheduler;
use crate::scheduler::breaker::Breaker;
use crate::settle::{Dependencies, ResetAttempts, Settler};
use crate::store::erased::AnyStore;
use crate::{environment, maintenance};

impl Worker {
    /// Cancel safe.
    pub(super) async fn open(&mut self) -> Result<Opened, ConsumerError> {
        let broker = &self.shared.broker;
        let publisher =
            if self.subscription.has_failures_at_broker() { Some(broker.publisher().await?) } else { None };
        let recorder =
            Recorder::new(self.shared.consumer.store.consumer_control(), &**broker, &self.subscription);
        let source = broker.source_with_recorder(&self.subscription, Arc::new(recorder)).await?;
        self.subscription.is_new_consumer = false;
        if self.settings.ids.source == IdSource::Position && !source.capabilities().has_positions {
            let reason =
                format!("messages on {} have no unique position; choose another IdSource", broker.product());
            return Err(ConfigError::Invalid { what: "IdSource::Position", reason }.into());
        }
        if self.subscription.requires_order && source.capabilities().order == Order::None {
            let reason = format!(
                "{} delivers {} in no order; use a source that keeps one",
                broker.product(),
                self.subscription.source
            );
            return Err(ConfigError::Invalid { what: "Subscription::ordered", reason }.into());
        }
        Ok(Opened { publisher, source })
    }

    /// Spawns the lanes, which are idle until the receive loop runs.
    pub(super) fn start_run(&self, opened: Opened) -> ReceiveLoop {
        let Self { shared, subscription, settings, health, metrics, .. } = self;
        let Shared { consumer: AnyConsumer { store, mode, on_dead_letter, .. }, broker, .. } = &**shared;
        let Opened { publisher, source } = opened;
        let sizes = self.sizes;
        let storage = self.failures.for_run();
        let capabilities = source.capabilities();
        let max_delay = capabilities.delay.longest();
        let retry = subscription.retry.clone();
        let now = Instant::now();
        let breaker = Breaker::new(settings.breaker, subscription, broker.product(), now);
        let mut signals = vec![breaker.signal.clone(), source.health()];
        let scheduler = Scheduler::new(sizes.lanes, &capabilities, &retry, breaker, metrics.clone(), now);
        let dispatch = Arc::new(Dispatch::new(scheduler, sizes.lanes));
        let has_tiers = subscription.has_failures_at_broker() && has_tiers(&**broker, subscription);
        if subscription.has_failures_at_broker() {
            warn_of_shortened_delays(&subscription.retry, has_tiers, max_delay);
        }

        let stop = health.stop.child_token();
        health.pause.attach(stop.clone());
        let [database_gate, handler_gate, converter_gate] =
            ["database", "handler", "converter"].map(Gate::new);
        let completions = Completions::new(sizes.lanes, &retry);
        let name = subscription.consumer.clone();
        let settler = Settler::new(Dependencies {
            broker: Arc::clone(broker),
            publisher,
            subscription: subscription.clone(),
            metrics: metrics.clone(),
            stop: stop.clone(),
            reset_attempts: reset_attempts(Arc::clone(store), name.clone()),
            acknowledgements: Acknowledgements::new(Arc::clone(store), name.clone(), settings.clone()),
            max_delay,
            dispatch: Arc::clone(&dispatch),
            on_dead_letter: on_dead_letter.clone(),
        });
        signals.extend([&database_gate, &handler_gate, &converter_gate].map(Gate::signal));
        signals.push(completions.signal.clone());
        signals.extend(settler.signals());
        let context = Arc::new(Context {
            consumer: name.clone(),
            settings: settings.clone(),
            is_leased: mode.is_leased(),
            policy: Policy {
                retry,
                capabilities,
                has_tiers,
                max_retry_after: settings.max_retry_after,
                stored_retry_delay: settings.stored_retry_delay,
            },
            dispatch,
            settler: Arc::new(settler),
            storage,
            limiter: shared.limiter.clone(),
            batch_size: BatchSize::new(settings.max_batch),
            completions,
            shared_completions: Default::default(),
            lookups: Default::default(),
            unverified_calls: Default::default(),
            departure: Default::default(),
            record_warning: std::sync::Once::new(),
            calls: Default::default(),
            last_applied: Default::default(),
            early_event: Default::default(),
            breaker_result: Default::default(),
            database_gate,
            handler_gate,
            converter_gate,
            source_health: source.health(),
            stop: stop.clone(),
            health: health.clone(),
            metrics: metrics.clone(),
            product: broker.product(),
            subscription: subscription.clone(),
            load: self.load.clone(),
            rebuild: self.rebuild.clone(),
        });
        let poller = Poller::new(Arc::clone(&context.storage), &context, sizes);
        signals.extend([poller.health.clone(), poller.database.clone()]);
        let busy: Vec<Busy> = (0..sizes.lanes).map(|_| Busy::default()).collect();
        health.status().order = Some(capabilities.order);
        health.status().run =
            Some(RunHealth { signals, lanes: busy.clone(), dispatch: Some(Arc::clone(&context.dispatch)) });

        let lanes = TaskTracker::new();
        let lane_failure = LaneFailure::new(health.stop.clone());
        for (index, busy) in busy.into_iter().enumerate() {
            let store = Arc::clone(store);
            let sessions = shared.sessions.for_lane();
            let connection = Connection::new(Arc::clone(&context), store, sessions, busy);
            let lane = Lane::new(index, Arc::clone(&context), Arc::clone(mode), connection);
            let source_name = settings.original_source.as_ref().unwrap_or(&subscription.source);
            let source = CurrentSource { name: source_name.as_str().into(), shares_inbox: self.shares_inbox };
            let task = SOURCE.scope(source, Box::pin(lane.run()));
            environment::spawn_tracked(&lanes, lane_failure.watch(task));
        }
        lanes.close();
        let background =
            maintenance::spawn_for_run(&context, poller, store.consumer_control(), &lanes, &lane_failure);
        tracing::info!(
            consumer = %name, lanes = sizes.lanes, max_batch = settings.max_batch, prefetch = sizes.prefetch,
            "the consumer is running"
        );

        ReceiveLoop {
            source,
            context,
            lanes,
            background,
            receipts: Receipts::new(Arc::clone(store), name, stop),
            unloaded: Vec::new(),
            intake: Arc::clone(&self.intake),
            lane_failure,
        }
    }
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
            "the broker cannot delay a retry as long as the retry policy specifies; it will be redelivered earlier. \
             Shorten the delay, or store failures in the database"
        );
    }
}

/// Returns the callback that resets a dead-lettered message's counters. It runs outside the lanes, on its own
/// connection.
fn reset_attempts(store: Arc<dyn AnyStore>, consumer: ConsumerName) -> ResetAttempts {
    // One at a time, so that a stream of poison messages cannot exhaust the application's pool.
    let lock = Arc::new(tokio::sync::Mutex::new(()));
    Arc::new(move |id: MessageId| {
        let store = Arc::clone(&store);
        let consumer = consumer.clone();
        let lock = Arc::clone(&lock);
        Box::pin(async move {
            let _guard = lock.lock().await;
            let reset = async { store.open().await?.record_dead_letter(&consumer, &id).await };
            if let Err(error) = reset.await {
                // Harmless: a replay resets the counters too.
                tracing::warn!(message_id = %inert(&id), error = %inert(&error), "failed to reset the attempts of a dead-lettered message");
            }
        })
    })
}
