//! What the `aftercommit` program needs from a [`Service`] beyond the public API. It is exempt from semver.

use std::sync::Arc;
use std::time::Duration;

use aftercommit_core::driver::Choice;
use aftercommit_core::{BoxFuture, Broker, RouteSummary, Signal, Subscription};
use aftercommit_inbox::{Consumer, InboxStore, Running};
use tokio_util::sync::CancellationToken;

use super::retry::Retry;
use super::start::Started;
use super::{BrokerSource, Definition, Member, Service, ServiceError, ServiceHandle};

/// A file can mirror many tables, each with a consumer of its own. Each start uses a database connection.
const CONCURRENT_STARTS: usize = 4;

/// The state of the program's service. It precedes the service, because the program serves its endpoints and
/// waits for the database before it has a store.
#[derive(Clone, Debug)]
pub struct Program {
    handle: ServiceHandle,
    retry: Retry,
    has_probes: bool,
}

impl Program {
    /// The service shuts down at `stop`, and its startup waits for unavailable servers until `max_wait` has
    /// passed.
    ///
    /// `explain` gets each error of the startup, and returns the one to classify and report. With
    /// `has_probes`, the service tests the server that it does not use while it is idle.
    #[must_use]
    pub fn new(
        stop: &CancellationToken,
        max_wait: Duration,
        explain: fn(ServiceError) -> ServiceError,
        has_probes: bool,
    ) -> Self {
        let handle = ServiceHandle::of_worker(stop.child_token());
        Self { handle, retry: Retry::within(max_wait, explain), has_probes }
    }

    /// Returns the handle of the service.
    #[must_use]
    pub const fn handle(&self) -> &ServiceHandle {
        &self.handle
    }

    /// Repeats `step` as the service repeats those of its startup. Returns `None` at a shutdown.
    ///
    /// # Errors
    /// The step's error, if it is not retryable or the wait has ended.
    ///
    /// # Cancel safety
    /// As `step`.
    pub async fn retry<T, F>(&self, step: impl Fn() -> F) -> Result<Option<T>, ServiceError>
    where
        F: Future<Output = Result<T, ServiceError>>,
    {
        match self.retry.run(&self.handle, step).await {
            Ok(value) => Ok(Some(value)),
            Err(halt) => halt.into_result().map(|()| None),
        }
    }

    /// Creates the service. It takes each subscription as it is, and its shutdown waits for the whole future
    /// of [`run_with`](Service::run_with).
    pub fn service<S: InboxStore + Clone>(&self, store: S, broker_url: &str) -> Service<S> {
        let mut service = Service::on(store, BrokerSource::Url(aftercommit_core::Secret::new(broker_url)))
            .shutdown_on(std::future::pending())
            .server_shutdown_timeout(Duration::MAX);
        let parts = &mut service.parts;
        parts.handle = self.handle.clone();
        parts.retry = self.retry;
        parts.has_probes = self.has_probes;
        parts.concurrent_starts = CONCURRENT_STARTS;
        service
    }

    /// Makes the service not ready while this signal is down.
    pub fn watch_signal(&self, signal: Signal) {
        self.handle.state().signals.push(signal);
    }

    /// Returns the signals of the relay, once that has started.
    #[must_use]
    pub fn relay_signals(&self) -> Option<Vec<Signal>> {
        Some(self.handle.state().relay.as_ref()?.signals.clone())
    }
}

/// Creates a consumer that needs the migrated database or the broker. The service derives its retention.
pub trait ConsumerFactory<S: InboxStore>: Send + Sync {
    /// Creates the consumer of these subscriptions. During a move, it is first called for the queues on the
    /// previous broker.
    fn build<'a>(
        &'a self,
        store: &'a S,
        broker: &'a dyn Broker,
        subscriptions: &'a [Subscription],
    ) -> BoxFuture<'a, Result<Consumer<S>, ServiceError>>;

    /// Returns the [routes](aftercommit_inbox::Handler::routes) of its handler.
    fn routes(&self) -> Vec<RouteSummary>;

    /// Whether the service [derives](Service::prune) the consumer's retention, or `None` if that is left to the default.
    fn stated_pruning(&self) -> Option<bool>;

    /// Returns the settings of its handler that a consumer must state if it last ran under more lenient defaults.
    fn unstated_choices<'a>(&'a self, store: &'a S) -> BoxFuture<'a, Result<Vec<Choice>, ServiceError>>;

    /// Called when the consumer has started.
    fn started(&self, running: &Running);
}

impl<S: InboxStore> Service<S> {
    /// Adds a consumer that is created during the startup. Its subscriptions [share its
    /// limits](Consumer::start_all).
    #[doc(hidden)]
    pub fn consumer_from(
        mut self,
        subscriptions: Vec<Subscription>,
        factory: Arc<dyn ConsumerFactory<S>>,
    ) -> Self {
        self.parts.consumers.push(Member { subscriptions, definition: Definition::Factory(factory) });
        self
    }
}

impl<S: InboxStore + Clone> Service<S> {
    /// Runs a startup only until it has recorded and declared the consumers' sources. The database must be migrated.
    ///
    /// # Errors
    /// As [`run`](Self::run).
    ///
    /// # Cancel safety
    /// If cancelled, some sources may be missing; another call declares them.
    #[doc(hidden)]
    pub async fn declare_sources(mut self) -> Result<(), ServiceError> {
        self.parts.resolve()?;
        match self.parts.check_and_declare(&mut Started::default()).await {
            Ok(_) => Ok(()),
            Err(halt) => halt.into_result(),
        }
    }
}
