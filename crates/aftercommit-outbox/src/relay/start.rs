//! Starts a relay's tasks.

use std::sync::Arc;

use aftercommit_core::driver::facts::process_name;
use aftercommit_core::{BoxFuture, Broker, Signal, Subscription};
use tokio::sync::Notify;
use tokio::task::JoinSet;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use crate::error::RelayError;
use crate::lane::Lane;
use crate::lane::batch::InFlightBatches;
use crate::lane::failed::OnFailed;
use crate::lane::kind::LaneKind;
use crate::lane::scan::{RescanSignal, ScanWindow};
use crate::lane::stalled::StalledLane;
use crate::lane::traffic::Traffic;
use crate::metrics::Metrics;
use crate::relay::broker_probe::BrokerProbe;
use crate::relay::heartbeat::Heartbeats;
use crate::relay::maintenance::Maintenance;
use crate::relay::occurrences::Occurrences;
use crate::relay::other_relays::{self, OtherRelays};
use crate::relay::retrying_store::RetryingStore;
use crate::relay::routes::RouteCheck;
use crate::relay::running::{Running, WakeHandle};
use crate::relay::settings::Settings;
use crate::relay::takeover::Takeover;
use crate::sender::Sender;
use crate::store::Token;
use crate::store::erased::AnyOutbox;

/// The first claims are small, because the broker's speed is not known yet.
const INITIAL_BATCH: usize = 200;

/// Not an `async fn`, which would be compiled again in the caller's crate, and with it the lanes.
pub(super) fn spawn(
    store: Arc<dyn AnyOutbox>,
    broker: Arc<dyn Broker>,
    previous_broker: Option<Arc<dyn Broker>>,
    settings: Settings,
    consumers: Vec<Subscription>,
    on_failed: Option<OnFailed>,
) -> BoxFuture<'static, Result<Running, RelayError>> {
    Box::pin(async move {
        settings.check()?;
        store.check().await?;
        let prefix = &settings.topic_prefix;
        let consumers = Vec::from_iter(consumers.into_iter().map(|it| it.with_topic_prefix(prefix)));
        let target = settings.target(&*broker);
        super::handover_check::check(&*store, &target, previous_broker.as_deref()).await?;
        other_relays::check(Arc::clone(&store), target.clone()).await?;
        let metrics = Metrics::new(store.product(), broker.product());
        let sender = Sender::new(
            broker.product(),
            broker.publisher().await?,
            settings.publish_timeout,
            settings.in_flight,
        );
        let sender = sender.allow_unroutable(settings.allowed_unroutable.clone(), metrics.unroutable());
        let sender = Arc::new(sender.topic_prefix(prefix.clone()));
        let signal = Signal::up("database");
        let stop = CancellationToken::new();
        let wake = Arc::new(Notify::new());
        let mut signals = vec![signal.clone(), sender.signal()];
        let lease = settings.lease;
        let cannot_claim = Arc::default();
        let store = RetryingStore { inner: store, metrics, signal, stop: stop.clone(), lease, cannot_claim };
        let relay = uuid::Uuid::new_v4().simple();
        let id = format!("{}:{relay}", process_name());
        let settings = Arc::new(settings);
        let rescan = RescanSignal::default();
        let refusals = Arc::new(Notify::new());
        let mut tasks = JoinSet::new();
        let mut route_check = RouteCheck::new(
            Arc::clone(&broker),
            consumers,
            Arc::clone(&store.inner),
            store.metrics.clone(),
            Arc::clone(&settings),
            sender.removed_bindings(),
            rescan.clone(),
            stop.clone(),
        );
        route_check.start().await?;
        let others = OtherRelays { signal: Signal::up("relays"), rescan: rescan.clone() };
        let gates = [route_check.signal(), others.signal.clone()];
        signals.extend(gates.clone());
        let prune_limit = route_check.prune_limit();
        let pruning = route_check.pruning_signal();
        tasks.spawn(route_check.run());
        let fresh_scan = ScanWindow::new(rescan.clone());
        let traffic = Traffic::default();
        let lane = |index: usize, kind: LaneKind| Lane {
            store: store.clone(),
            sender: Arc::clone(&sender),
            settings: Arc::clone(&settings),
            name: format!("{}{index}", Token::prefix_of(&id)),
            gates: gates.clone(),
            claims: 0,
            scan: if kind == LaneKind::Fresh { fresh_scan.clone() } else { ScanWindow::new(rescan.clone()) },
            kind,
            traffic: traffic.clone(),
            is_drained: false,
            last_active: Instant::now(),
            refusals: Arc::clone(&refusals),
            stalled: Vec::new(),
            batch_size: settings.batch.min(INITIAL_BATCH),
            wake: Arc::clone(&wake),
            on_failed: on_failed.clone(),
            batches: InFlightBatches::default(),
        };
        for index in 0..=settings.lanes {
            let kind = if index == settings.lanes { LaneKind::Retry } else { LaneKind::Fresh };
            let mut lane = lane(index, kind);
            if kind == LaneKind::Retry {
                lane.wake = Arc::clone(&refusals);
            }
            tasks.spawn(async move {
                lane.run(|| true).await;
                lane.finish().await;
            });
        }
        let mut stalled_lane = lane(settings.lanes + 1, LaneKind::All);
        // `Running::wake` must wake a lane for fresh events, not this one.
        stalled_lane.wake = Arc::default();
        tasks.spawn(
            StalledLane { broker: Arc::clone(&broker), sender: Arc::clone(&sender), lane: stalled_lane }
                .run(),
        );
        tasks.spawn(forward_wake_ups(store.clone(), WakeHandle(Arc::clone(&wake))));
        let lanes = [Arc::clone(&wake), Arc::clone(&refusals)];
        tasks.spawn(Takeover { store: store.clone(), rescan: rescan.clone(), lanes }.run());
        let every = settings.check_every;
        let retention = settings.retention;
        let reported = Arc::new(signals.clone().into());
        let heartbeats = Heartbeats {
            store: Arc::clone(&store.inner),
            id,
            target,
            signals: Arc::clone(&reported),
            pruning,
            recurring: settings.recurring.iter().map(|it| (it.name().to_owned(), it.definition())).collect(),
            stop: stop.clone(),
        };
        tasks.spawn(heartbeats.run(others));
        if !settings.recurring.is_empty() {
            let occurrences = Occurrences {
                store: Arc::clone(&store.inner),
                settings: Arc::clone(&settings),
                lanes: WakeHandle(Arc::clone(&wake)),
                stop: stop.clone(),
            };
            tasks.spawn(occurrences.run());
        }
        let probe = BrokerProbe { broker, sender, settings: Arc::clone(&settings) };
        tasks.spawn(Maintenance { store, every, retention, prune_limit, probe }.run());
        tracing::info!(%relay, lanes = settings.lanes, batch = settings.batch, "relay started");
        Ok(Running::new(tasks, signals, reported, wake, stop, settings.shutdown_timeout))
    })
}

/// Runs until the relay stops, because a task that ends would stop it.
async fn forward_wake_ups(store: RetryingStore, relay: WakeHandle) {
    store.stop.run_until_cancelled(store.inner.forward_wake_ups(relay)).await;
    store.stop.cancelled().await;
}
