//! A config file's consumers in a service: one for the sources that run statements or post, and one for each
//! mirror.

use std::sync::Arc;
use std::time::Duration;

use aftercommit::core::driver::Choice;
use aftercommit::core::driver::budget::{DEFAULT_MEMORY_BUDGET, MIN_MEMORY_BUDGET};
use aftercommit::core::{BoxFuture, Order, RouteSummary};
use aftercommit::driver::{ConsumerFactory, Program};
use aftercommit::inbox::driver::LeaseStore;
use aftercommit::inbox::{Counts, InboxStore};
use aftercommit::{
    Broker, Consumer, Health, KeyOrder, Message, Running, Service, ServiceError, Subscription,
};
use aftercommit_diagnostics::command::CommandError;
use aftercommit_mirror::{Background, Mirror, MirrorDatabase};
use aftercommit_statements::{Effects, StatementStore};
use futures_util::future::join_all;
use parking_lot::Mutex;
use tokio_util::sync::CancellationToken;

use super::file::ConsumerFile;
use super::{order, progress};
use crate::output;
use crate::startup::to_service_error;

/// Within Prometheus's usual scrape interval.
const LAG_INTERVAL: Duration = Duration::from_secs(10);

/// A store that can run every kind of config file.
pub(super) trait Store: StatementStore + MirrorDatabase + LeaseStore + Clone {}

impl<S: StatementStore + MirrorDatabase + LeaseStore + Clone> Store for S {}

pub(super) struct FileConsumers {
    pub(super) file: ConsumerFile,
    program: Program,
    effects: Arc<Effects>,
    started: Mutex<Started>,
}

#[derive(Default)]
struct Started {
    counts: Vec<Counts>,
    /// That of the sources that are not mirrored.
    delivery_order: Option<Order>,
    mirrors: Vec<StartedMirror>,
}

struct StartedMirror {
    background: Box<dyn Background>,
    health: Health,
}

impl FileConsumers {
    /// It registers metrics, so the recorder must be installed.
    pub(super) fn new(file: ConsumerFile, program: &Program) -> Arc<Self> {
        let effects = Arc::new(Effects::new(&file.config.first().consumer));
        Arc::new(Self { file, program: program.clone(), effects, started: Mutex::default() })
    }

    pub(super) fn add_to<S: Store>(self: &Arc<Self>, mut service: Service<S>) -> Service<S> {
        let config = &self.file.config;
        let routed: Vec<_> = config.routed().cloned().collect();
        if !routed.is_empty() {
            service = service.consumer_from(routed, Arc::new(RoutesFactory(Arc::clone(self))));
        }
        for subscription in &config.subscriptions {
            let Some(mirror) = config.mirrors.get(&subscription.source) else { continue };
            let factory = MirrorFactory {
                consumers: Arc::clone(self),
                mirror: mirror.clone(),
                background: Mutex::new(None),
            };
            service = service.consumer_from(vec![subscription.clone()], Arc::new(factory));
        }
        service
    }

    /// States the guarantees, once the service has started.
    pub(super) fn print_start(&self) {
        let config = &self.file.config;
        if let Some(posting) = &config.posting {
            self.print(posting.describe());
        }
        let delivery_order = self.started.lock().delivery_order;
        self.print(&order::describe(config, delivery_order));
        let sources: Vec<_> = config.subscriptions.iter().map(|it| it.source.as_str()).collect();
        self.print(&format!("consuming from {}; press Ctrl-C to stop", sources.join(", ")));
    }

    /// Prints the progress and maintains the mirrors until `stop`. Not cancel safe, because a mirror runs
    /// transactions.
    pub(super) async fn run(&self, stop: &CancellationToken) {
        let mirrors = std::mem::take(&mut self.started.lock().mirrors);
        let counts = self.started.lock().counts.clone();
        let maintenance = join_all(mirrors.iter().map(|mirror| mirror.background.run(&mirror.health, stop)));
        let progress = progress::report(&counts, &self.effects, |summary| self.print(summary));
        tokio::join!(maintenance, stop.run_until_cancelled(progress));
    }

    pub(super) fn print_stop(&self) {
        let summary = progress::summary(&self.started.lock().counts, &self.effects);
        self.print(&format!("stopped: {summary}"));
    }

    fn print(&self, text: &str) {
        if self.file.has_siblings {
            output::err(format!("{}: {text}", self.file.config.first().name()));
        } else {
            output::err(text);
        }
    }

    fn failed(&self, error: CommandError) -> ServiceError {
        to_service_error(self.file.name_in(error))
    }

    fn with_breaker<S: InboxStore>(&self, consumer: Consumer<S>) -> Consumer<S> {
        if self.file.config.circuit_breaker == Some(false) {
            consumer.without_circuit_breaker()
        } else {
            consumer
        }
    }

    /// Applies the file's general settings to the consumer of these subscriptions.
    fn configure<S: InboxStore>(&self, consumer: Consumer<S>, subscriptions: &[Subscription]) -> Consumer<S> {
        let config = &self.file.config;
        let memory = DEFAULT_MEMORY_BUDGET / config.subscriptions.len() * subscriptions.len();
        let mut consumer =
            consumer.lag_every(Some(LAG_INTERVAL)).memory_budget(memory.max(MIN_MEMORY_BUDGET));
        if let Some((messages, per)) = config.rate_limit {
            consumer = consumer.rate_limit(messages, per);
        }
        if let Some((lanes, _)) = config.lanes {
            consumer = consumer.lanes(lanes);
        }
        let is_draining = subscriptions.iter().any(|subscription| subscription.is_draining);
        match config.retention {
            Some(retention) if !is_draining => consumer.retention(retention),
            _ => consumer,
        }
    }
}

struct RoutesFactory(Arc<FileConsumers>);

impl<S: Store> ConsumerFactory<S> for RoutesFactory {
    fn build<'a>(
        &'a self,
        store: &'a S,
        _: &'a dyn Broker,
        subscriptions: &'a [Subscription],
    ) -> BoxFuture<'a, Result<Consumer<S>, ServiceError>> {
        Box::pin(async move {
            let ConsumerFile { config, mapping, posts, .. } = &self.0.file;
            let name = &config.first().consumer;
            let effects = Arc::clone(&self.0.effects);
            let consumer = if let Some(posts) = posts {
                let handle = self.0.program.handle().clone();
                self.0.with_breaker(posts.consumer(store.clone(), name, mapping, effects, handle))
            } else {
                let built = store.statement_consumer(name, mapping, config.max_batch, effects).await;
                let consumer = built.map_err(|error| self.0.failed(error))?;
                match config.circuit_breaker {
                    // It still selects the failures that may affect every message.
                    Some(false) => consumer,
                    None if subscriptions[0].order() != KeyOrder::WithKeyless => {
                        consumer.circuit_breaker_for_keys()
                    }
                    _ => consumer.circuit_breaker(),
                }
            };
            let consumer = consumer.stated_keyless_order(config.ordered_keyless);
            Ok(self.0.configure(consumer, subscriptions))
        })
    }

    fn routes(&self) -> Vec<RouteSummary> {
        self.0.file.mapping.describe_routes()
    }

    fn stated_pruning(&self) -> Option<bool> {
        self.0.file.config.stated_pruning()
    }

    fn unstated_choices<'a>(&'a self, store: &'a S) -> BoxFuture<'a, Result<Vec<Choice>, ServiceError>> {
        Box::pin(async move {
            let ConsumerFile { config, mapping, .. } = &self.0.file;
            if config.posting.is_some() {
                return Ok(Vec::new());
            }
            store.unstated_choices(mapping).await.map_err(|error| self.0.failed(error))
        })
    }

    fn started(&self, running: &Running) {
        let mut started = self.0.started.lock();
        started.counts.push(running.counts());
        started.delivery_order = running.delivery_order();
    }
}

struct MirrorFactory {
    consumers: Arc<FileConsumers>,
    mirror: Mirror,
    /// Set between the consumer's creation and its start.
    background: Mutex<Option<Box<dyn Background>>>,
}

impl<S: Store> ConsumerFactory<S> for MirrorFactory {
    fn build<'a>(
        &'a self,
        store: &'a S,
        broker: &'a dyn Broker,
        subscriptions: &'a [Subscription],
    ) -> BoxFuture<'a, Result<Consumer<S>, ServiceError>> {
        Box::pin(async move {
            let FileConsumers { file, effects, .. } = &*self.consumers;
            let subscription = &subscriptions[0];
            if subscription.is_draining {
                return Err(self.consumers.failed(CommandError::Usage(format!(
                    "the mirror of {} cannot move to another broker; let it drain that queue, and then run \
                     `aftercommit inbox forget`",
                    subscription.source
                ))));
            }
            let (consumer, background) = store
                .mirror_consumer(&self.mirror, subscription, file.mapping.decoder.clone(), broker)
                .await
                .map_err(|error| self.consumers.failed(error))?;
            *self.background.lock() = Some(background);
            let effects = Arc::clone(effects);
            let count = move |_: &Message| effects.applied();
            let consumer = consumer.max_batch(file.config.max_mirror_batch).on_committed(count);
            Ok(self.consumers.configure(self.consumers.with_breaker(consumer), subscriptions))
        })
    }

    fn routes(&self) -> Vec<RouteSummary> {
        Vec::new()
    }

    fn stated_pruning(&self) -> Option<bool> {
        self.consumers.file.config.stated_pruning()
    }

    fn unstated_choices<'a>(&'a self, _: &'a S) -> BoxFuture<'a, Result<Vec<Choice>, ServiceError>> {
        Box::pin(async { Ok(Vec::new()) })
    }

    fn started(&self, running: &Running) {
        let Some(background) = self.background.lock().take() else { return };
        let health = running.health();
        health.report_signal(background.source(), background.signal());
        self.consumers.program.watch_signal(background.signal().clone());
        let mut started = self.consumers.started.lock();
        started.counts.push(running.counts());
        started.mirrors.push(StartedMirror { background, health });
    }
}
