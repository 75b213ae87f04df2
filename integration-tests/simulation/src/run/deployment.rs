//! Starts, replaces and probes the instances, as an orchestrator does.

use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use aftercommit::{Service, ServiceError};
use aftercommit_core::driver::chain;
use aftercommit_core::driver::environment::Environment as _;
use aftercommit_inbox::ConsumerError;
use aftercommit_memory::MemoryBroker;
use aftercommit_model_store::ModelStore;
use parking_lot::Mutex;
use tokio::time::{sleep, timeout};
use tokio_util::sync::CancellationToken;

use super::process::Process;
use super::{World, application};
use crate::history::{Exit, Health, Kind};
use crate::scenario::settings::Settings;

/// How often health is probed, and a missing instance started.
const INTERVAL: Duration = Duration::from_secs(2);
/// How long a process waits after a failed start before it exits.
const RESTART_BACKOFF: Duration = Duration::from_secs(8);
/// The longest shutdown timeout and the longest freeze fit into this.
const MAX_SHUTDOWN: Duration = Duration::from_mins(10);
const ENDLESS_SHUTDOWN: &str = "its shutdown did not end";

pub(super) struct Deployment(Mutex<State>);

struct State {
    settings: Settings,
    launched: usize,
    /// The instances with a lower number are to be replaced.
    first_current: usize,
    /// With the result of the last probe.
    instances: Vec<(Arc<Instance>, Option<Health>)>,
}

pub(super) struct Instance {
    pub(super) process: Arc<Process>,
    pub(super) broker: MemoryBroker,
    settings: Settings,
    /// How many faults keep it from the broker.
    disconnects: AtomicUsize,
    stop: CancellationToken,
    health: OnceLock<aftercommit_inbox::Health>,
}

impl Deployment {
    pub(super) fn new(settings: Settings) -> Self {
        Self(Mutex::new(State { settings, launched: 0, first_current: 0, instances: Vec::new() }))
    }

    pub(super) fn settings(&self) -> Settings {
        self.0.lock().settings
    }

    /// Begins to replace the instances, one at a time where the settings allow that.
    pub(super) fn deploy(&self, settings: Settings) {
        let mut state = self.0.lock();
        (state.settings, state.first_current) = (settings, state.launched);
        state.stop_outdated();
    }

    pub(super) fn select(&self, target: usize) -> Option<Arc<Instance>> {
        let state = self.0.lock();
        Some(Arc::clone(&state.instances[target.checked_rem(state.instances.len())?].0))
    }

    pub(super) async fn shut_down(&self) {
        self.deploy(Settings { instances: 0, ..self.settings() });
        while self.select(0).is_some() {
            sleep(INTERVAL).await;
        }
    }
}

pub(super) async fn supervise(world: Arc<World>) {
    loop {
        world.deployment.0.lock().reconcile(&world);
        sleep(INTERVAL).await;
    }
}

impl State {
    fn reconcile(&mut self, world: &Arc<World>) {
        self.instances.retain(|(instance, _)| !instance.process.has_exited());
        for (instance, last) in &mut self.instances {
            if let Some(health) = instance.probe().filter(|health| Some(health) != last.as_ref()) {
                world.recorder.record(instance.process.instance, Kind::Health(last.insert(health).clone()));
            }
        }
        self.stop_outdated();
        let may_launch =
            self.instances.iter().all(|(instance, _)| instance.settings.can_run_beside(self.settings));
        if may_launch && self.instances.len() < self.settings.instances {
            self.instances.push((Instance::launch(world, self.launched, self.settings), None));
            self.launched += 1;
        }
    }

    fn stop_outdated(&self) {
        let mut has_spare = self.instances.len() >= self.settings.instances
            && self
                .instances
                .iter()
                .all(|(instance, health)| health.is_some() && !instance.stop.is_cancelled());
        for (instance, _) in
            self.instances.iter().filter(|(it, _)| it.process.instance < Some(self.first_current))
        {
            if std::mem::take(&mut has_spare) || !instance.settings.can_run_beside(self.settings) {
                instance.stop.cancel();
            }
        }
    }
}

impl Instance {
    fn launch(world: &Arc<World>, number: usize, settings: Settings) -> Arc<Self> {
        world.recorder.record(Some(number), Kind::Launched(settings));
        let instance = Arc::new(Self {
            process: Process::new(&world.recorder, Some(number)),
            broker: world.servers.connect_broker(number),
            settings,
            disconnects: AtomicUsize::new(0),
            stop: CancellationToken::new(),
            health: OnceLock::new(),
        });
        let (world, launched) = (Arc::clone(world), Arc::clone(&instance));
        tokio::spawn(Arc::clone(&instance.process).adopt(Box::pin(async move {
            let exit = launched.main(&world).await.unwrap_or_else(|error| Exit::Failed(chain(&error)));
            launched.process.exit(exit);
        })));
        instance
    }

    async fn main(&self, world: &Arc<World>) -> Result<Exit, ServiceError> {
        let store = world.servers.connect_database(self.process.instance);
        let ended = if self.settings.is_service {
            self.run_service(world, store).await
        } else {
            self.run_consumer(world, store).await.map_err(Into::into)
        };
        match ended {
            Err(ServiceError::Consumer(ConsumerError::ShutdownTimedOut(_))) => Ok(Exit::ShutdownTimedOut),
            ended => ended,
        }
    }

    async fn run_service(&self, world: &Arc<World>, store: ModelStore) -> Result<Exit, ServiceError> {
        let subscription = self.settings.service_subscription()?;
        let name = subscription.consumer.clone();
        let service = Service::with_broker(store, Arc::new(self.broker.clone()))
            .consumer_with(subscription, |store| {
                application::consumer(world, &self.process, self.settings, &name, store)
            })
            .shutdown_on(std::future::pending());
        let handle = service.handle();
        let overdue = async {
            self.stop.run_until_cancelled(handle.started()).await;
            if let Some(health) = handle.consumer_health() {
                self.health.get_or_init(|| health);
            }
            self.await_stop(world).await;
            handle.shut_down();
            sleep(MAX_SHUTDOWN).await;
        };
        tokio::select! {
            biased;
            () = overdue => Ok(Exit::Failed(ENDLESS_SHUTDOWN.to_owned())),
            ended = service.run() => ended.map(|()| Exit::Stopped),
        }
    }

    async fn await_stop(&self, world: &World) {
        self.stop.cancelled().await;
        world.recorder.record(self.process.instance, Kind::Stopping);
    }

    async fn run_consumer(&self, world: &Arc<World>, store: ModelStore) -> Result<Exit, ConsumerError> {
        let subscription = self.settings.subscription()?;
        let consumer =
            application::consumer(world, &self.process, self.settings, &subscription.consumer, store);
        let running = match consumer.start(Arc::new(self.broker.clone()), subscription).await {
            Err(error) if error.is_retryable() => {
                sleep(RESTART_BACKOFF).await;
                return Ok(Exit::StartFailed);
            }
            started => started?,
        };
        self.health.get_or_init(|| running.health());
        self.await_stop(world).await;
        running.shut_down();
        match timeout(MAX_SHUTDOWN, running.ended()).await {
            Ok(ended) => ended.map(|()| Exit::Stopped),
            Err(_) => Ok(Exit::Failed(ENDLESS_SHUTDOWN.to_owned())),
        }
    }

    pub(super) async fn disconnect_for(&self, duration: Duration) {
        self.disconnects.fetch_add(1, Ordering::Relaxed);
        self.broker.disconnect();
        sleep(duration).await;
        if self.disconnects.fetch_sub(1, Ordering::Relaxed) == 1 {
            self.broker.reconnect();
        }
    }

    fn probe(&self) -> Option<Health> {
        let health = self.health.get().filter(|_| !self.process.is_frozen())?;
        let not_ready = Vec::from_iter(health.not_ready().iter().map(|issue| issue.part));
        Some(Health {
            is_alive: not_ready.is_empty() || health.is_alive(),
            not_ready,
            is_paused: health.is_paused(),
        })
    }
}
