//! The steps of a service's startup, each of which waits out an unavailable server.

use std::collections::HashMap;
use std::sync::Arc;

use aftercommit_core::driver::{chain, inert};
use aftercommit_core::{Broker, ConfigError, ConsumerName, Subscription};
use aftercommit_inbox::deployment::BrokerMove;
use aftercommit_inbox::driver::deployment::{announce, announce_types, declare};
use aftercommit_inbox::{Consumer, InboxStore, Retention, Running};
use aftercommit_outbox::RelayError;
use futures_util::{StreamExt as _, TryFutureExt as _, stream};
use tokio_util::sync::CancellationToken;

use super::defaults::{adapt_topic, has_routes, log_guarantees, refuse_shared_sources};
use super::deliverable::{Handler, Wiring};
use super::handle::{StartedConsumers, StartedRelay};
use super::retry::Halt;
use super::{BrokerSource, Brokers, Definition, Member, Parts, ServiceError};
use crate::connect::{connect, product_of};

/// What has started so far. It outlives an interrupted or failed startup, so that it is shut down gracefully.
#[derive(Default)]
pub(super) struct Started {
    pub(super) broker: Option<Arc<dyn Broker>>,
    pub(super) consumers: Option<Running>,
    pub(super) relay: Option<aftercommit_outbox::Running>,
}

/// A consumer that is ready to start.
struct Prepared<'a, S: InboxStore> {
    member: &'a Member<S>,
    consumer: Consumer<S>,
    /// At least one.
    subscriptions: Vec<Subscription>,
}

impl<S: InboxStore + Clone> Parts<S> {
    /// Checks and completes the settings that need no server.
    pub(super) fn resolve(&mut self) -> Result<(), ServiceError> {
        if self.consumers.is_empty() && self.relay.is_none() {
            let reason = "it has nothing to run; add a consumer or the relay".to_owned();
            return Err(ConfigError::Invalid { what: "the service", reason }.into());
        }
        if let Some(relay) = &self.relay {
            relay.check_settings(&self.topic_prefix).map_err(RelayError::Config)?;
        }
        let product = self.broker.product()?;
        if let Some(url) = &self.previous_broker {
            product_of(url.expose()).map_err(ServiceError::ConnectPrevious)?;
        }
        self.apply_failure_storage();
        Ok(self.resolve_subscriptions(product)?)
    }

    /// Completes the subscriptions for this kind of broker. Repeating it changes nothing.
    pub(crate) fn resolve_subscriptions(&mut self, product: &str) -> Result<(), ConfigError> {
        for member in &mut self.consumers {
            let routes = member.routes();
            for subscription in &mut member.subscriptions {
                subscription.migrates_broker &= self.migrates;
                subscription.identify_handler(&routes);
                *subscription = subscription.clone().with_topic_prefix(&self.topic_prefix);
                if matches!(member.definition, Definition::Built(_)) {
                    adapt_topic(subscription, product)?;
                }
            }
        }
        refuse_shared_sources(&self.subscriptions(), product)
    }

    /// Applies [`Service::failures_in_database`](super::Service::failures_in_database) to the subscriptions.
    pub(crate) fn apply_failure_storage(&mut self) {
        for subscription in self.consumers.iter_mut().flat_map(|member| &mut member.subscriptions) {
            let given = subscription.clone();
            *subscription = match self.stores_failures {
                Some(true) if given.has_failures_at_broker() => {
                    given.with_order(subscription.order()).failures_in_database()
                }
                Some(true) => given.failures_in_database(),
                Some(false) if !given.states_failures() => given.failures_at_broker(),
                _ => given,
            };
        }
    }

    /// A shutdown lets a running migration finish.
    pub(super) async fn migrate(&self) -> Result<(), Halt> {
        if self.migrates {
            self.retry(|| self.store.apply_migrations().map_err(ServiceError::Migrate)).await?;
        }
        self.announce_types().await;
        #[cfg(feature = "endpoints")]
        self.monitor_status();
        self.handle.state().is_migrated = true;
        Ok(())
    }

    /// Precedes the application's server, which can append events of the new types.
    async fn announce_types(&self) {
        let Ok(product) = self.broker.product() else { return };
        let mut routed = Vec::new();
        for member in &self.consumers {
            routed.extend(member.subscriptions.iter().map(|subscription| (subscription, member.routes())));
        }
        routed.retain(|(_, routes)| !routes.is_empty());
        if routed.is_empty() {
            return;
        }
        // The server does not wait for the database, and the check of that reports the cause with its fix.
        if let Some(Err(error)) =
            self.handle.stop.run_until_cancelled(announce_types(&self.store, product, &routed)).await
        {
            tracing::debug!(error = %inert(chain(&error)), "failed to record the new event types");
        }
    }

    #[cfg(feature = "endpoints")]
    fn monitor_status(&self) {
        use aftercommit_admin::status::{Monitor, Side};

        let sides = [self.consumers.first().map(|_| Side::Inbox), self.relay.as_ref().map(|_| Side::Outbox)];
        self.handle.state().monitor = Some(Monitor::new(&self.store, sides.into_iter().flatten()));
    }

    /// Runs the steps after the migration. The caller shuts down what they leave in `started`.
    pub(super) async fn start(&self, started: &mut Started) -> Result<(), Halt> {
        let (brokers, broker_move) = self.unless_stopped(self.check_and_declare(started)).await?;
        if let Some(change) = broker_move {
            self.leave_previous_broker(&change, started).await?;
        }
        let consumers = self.unless_stopped(self.prepare(&*brokers.current)).await?;
        self.unless_stopped(self.start_consumers(consumers, &brokers.current, started)).await?;
        // Last, so that it publishes nothing before the consumers' queues are checked.
        started.relay = self.unless_stopped(self.retry(|| self.start_relay(&brokers).err_into())).await?;
        self.handle.state().relay = started.relay.as_ref().map(StartedRelay::of);
        self.handle.started.cancel();
        Ok(())
    }

    /// Returns the brokers, and the move that must precede the consumers' start. Cancel safe.
    pub(super) async fn check_and_declare(
        &self,
        started: &mut Started,
    ) -> Result<(Brokers, Option<BrokerMove>), Halt> {
        let brokers = self.connect().await?;
        started.broker = Some(Arc::clone(&brokers.current));
        // Before any table is used, so that the error names every missing privilege.
        self.retry(|| self.store.check().map_err(ServiceError::Check)).await?;
        // Before a declaration, which would already follow the defaults.
        self.retry(|| self.refuse_unstated_choices(&*brokers.current)).await?;
        self.retry(|| self.refuse_undeliverable_routes(brokers.current.product())).await?;
        let broker_move = self.declare(&brokers).await?;
        Ok((brokers, broker_move))
    }

    async fn refuse_undeliverable_routes(&self, product: &str) -> Result<(), ServiceError> {
        let records = self.store.consumer_control().deployments().await;
        let mut records = records.map_err(|error| ServiceError::Deployment(error.into()))?;
        records.retain(|record| record.broker == product);
        let handlers = self.consumers.iter();
        let handlers =
            handlers.map(|it| Handler { subscriptions: &it.subscriptions, routes: it.routes() }).collect();
        Ok(Wiring { handlers, records, product, has_bindings: has_routes(product) }.check()?)
    }

    async fn connect(&self) -> Result<Brokers, Halt> {
        let current = match &self.broker {
            BrokerSource::Url(url) => self.retry(|| connect(url.expose()).err_into()).await?,
            BrokerSource::Connected(broker) => Arc::clone(broker),
        };
        let Some(url) = &self.previous_broker else { return Ok(Brokers { current, previous: None }) };
        let previous = self.retry(|| connect(url.expose()).map_err(ServiceError::ConnectPrevious)).await?;
        Ok(Brokers { current, previous: Some(previous) })
    }

    /// Records and declares the consumers' sources, and returns the move that must precede their start.
    async fn declare(&self, brokers: &Brokers) -> Result<Option<BrokerMove>, Halt> {
        let broker = &*brokers.current;
        let mut subscriptions = self.subscriptions();
        let plan =
            || BrokerMove::plan(&self.store, &brokers.current, brokers.previous.clone(), &subscriptions);
        let broker_move = self.retry(|| plan().map_err(ServiceError::Deployment)).await?;
        if !subscriptions.is_empty() {
            // During a move, the relay waits for those on the previous broker.
            if let Some(relay) = self.relay.as_ref().filter(|_| brokers.previous.is_none()) {
                self.retry(|| relay.check_other_relays(broker, &self.topic_prefix).err_into()).await?;
            }
            let record = || announce(&self.store, broker, &subscriptions);
            self.retry(|| record().map_err(ServiceError::Deployment)).await?;
        }
        if self.declares {
            // The first declaration of a topic decides whether it can keep an order.
            subscriptions.sort_by_key(|subscription| !subscription.requires_order);
            for subscription in &subscriptions {
                let create = || declare(&self.store, broker, subscription);
                self.retry(|| create().map_err(ServiceError::starting(subscription))).await?;
            }
        }
        Ok(broker_move)
    }

    /// Runs the consumers on the previous broker until they may start on the new one.
    async fn leave_previous_broker(&self, change: &BrokerMove, started: &mut Started) -> Result<(), Halt> {
        let consumers = self.unless_stopped(self.prepare_to_drain(change)).await?;
        self.unless_stopped(self.start_consumers(consumers, change.previous(), started)).await?;
        self.handle.state().is_moving = true;
        // The shutdown of these consumers is no reason for a restart.
        let on_stop = || self.handle.state().consumers = None;
        let result = change.run(started.consumers.take(), self.handle.stop.cancelled(), on_stop).await;
        self.handle.state().is_moving = false;
        let has_left = result.map_err(|error| Halt::Failed(error.into()))?;
        if has_left { Ok(()) } else { Err(Halt::Shutdown) }
    }

    /// Creates the consumers that have queues on the previous broker.
    async fn prepare_to_drain(&self, change: &BrokerMove) -> Result<Vec<Prepared<'_, S>>, Halt> {
        let mut prepared = Vec::new();
        let mut first_index = 0;
        for member in &self.consumers {
            let indexes = first_index..first_index + member.subscriptions.len();
            first_index = indexes.end;
            let subscriptions: Vec<_> = change
                .queues()
                .filter(|(index, _)| indexes.contains(index))
                .map(|(_, queue)| queue.clone())
                .collect();
            if !subscriptions.is_empty() {
                let consumer = self.build(member, &**change.previous(), &subscriptions).await?.prune(false);
                prepared.push(Prepared { member, consumer, subscriptions });
            }
        }
        Ok(prepared)
    }

    /// Creates every consumer, so that none starts if another cannot be created.
    async fn prepare(&self, broker: &dyn Broker) -> Result<Vec<Prepared<'_, S>>, Halt> {
        // Subscriptions with one consumer name share an inbox, and so a retention.
        let mut retentions = HashMap::<&ConsumerName, Option<Retention>>::new();
        let mut prepared = Vec::new();
        for member in &self.consumers {
            let Some(first) = member.subscriptions.first() else { continue };
            let mut consumer = self.build(member, broker, &member.subscriptions).await?;
            if self.stated_pruning(member).unwrap_or(true) {
                if !retentions.contains_key(&first.consumer) {
                    retentions.insert(&first.consumer, self.safe_retention(broker, first).await?);
                }
                consumer = consumer.derived_retention(retentions[&first.consumer]);
            } else {
                consumer = consumer.prune(false);
            }
            if self.declares {
                consumer = consumer.declare_by_default();
            }
            prepared.push(Prepared { member, consumer, subscriptions: member.subscriptions.clone() });
        }
        Ok(prepared)
    }

    async fn build(
        &self,
        member: &Member<S>,
        broker: &dyn Broker,
        subscriptions: &[Subscription],
    ) -> Result<Consumer<S>, Halt> {
        let consumer = match &member.definition {
            Definition::Built(consumer) => Consumer::clone(consumer),
            Definition::Factory(factory) => {
                self.retry(|| factory.build(&self.store, broker, subscriptions)).await?
            }
        };
        // The service waits instead, so that its health gives the reason.
        Ok(consumer.wait_for_servers(false))
    }

    /// Returns the retention that outlasts every redelivery to this subscription's inbox.
    async fn safe_retention(
        &self,
        broker: &dyn Broker,
        subscription: &Subscription,
    ) -> Result<Option<Retention>, Halt> {
        let all = self.subscriptions();
        let same_inbox: Vec<_> = all.iter().filter(|other| other.consumer == subscription.consumer).collect();
        let read = || Retention::for_republished_sources(broker, &same_inbox, self.republishing);
        self.retry(|| read().map_err(ServiceError::starting(subscription))).await
    }

    /// After a failure, the starts in progress finish, because a dropped one would leave its heartbeat behind.
    async fn start_consumers(
        &self,
        consumers: Vec<Prepared<'_, S>>,
        broker: &Arc<dyn Broker>,
        started: &mut Started,
    ) -> Result<(), Halt> {
        let stop = self.handle.stop.child_token();
        let starts: Vec<_> =
            consumers.iter().map(|prepared| self.start_consumer(prepared, broker, &stop)).collect();
        let mut starts = stream::iter(starts).buffer_unordered(self.concurrent_starts);
        let mut first_halt = None;
        while let Some(next) = starts.next().await {
            let mut all = match next {
                Ok(running) => running,
                Err(halt) => {
                    first_halt.get_or_insert(halt);
                    stop.cancel();
                    continue;
                }
            };
            if let Some(earlier) = started.consumers.take() {
                all = earlier.join(all);
            }
            self.handle.state().consumers = Some(StartedConsumers::of(&all));
            started.consumers = Some(all);
        }
        first_halt.map_or(Ok(()), Err)
    }

    async fn start_consumer(
        &self,
        prepared: &Prepared<'_, S>,
        broker: &Arc<dyn Broker>,
        stop: &CancellationToken,
    ) -> Result<Running, Halt> {
        if stop.is_cancelled() {
            return Err(Halt::Shutdown);
        }
        let Prepared { member, consumer, subscriptions } = prepared;
        let start = || consumer.clone().start_all(Arc::clone(broker), subscriptions.clone());
        let step = || start().map_err(ServiceError::starting(&subscriptions[0]));
        let running = self.retry.run_until(stop, &self.handle, step).await?;
        for subscription in subscriptions.iter().filter(|subscription| !subscription.is_draining) {
            log_guarantees(subscription, consumer);
        }
        if let Definition::Factory(factory) = &member.definition {
            factory.started(&running);
        }
        Ok(running)
    }

    async fn start_relay(
        &self,
        brokers: &Brokers,
    ) -> Result<Option<aftercommit_outbox::Running>, RelayError> {
        let Some(relay) = &self.relay else { return Ok(None) };
        let running = relay.start_on(brokers, &self.topic_prefix).await?;
        tracing::info!(
            "the relay publishes each event to {} at least once, by default in its aggregate's order",
            brokers.current.product()
        );
        Ok(Some(running))
    }

    /// The subscriptions of all consumers, in the order of their addition.
    fn subscriptions(&self) -> Vec<Subscription> {
        self.consumers.iter().flat_map(|member| member.subscriptions.clone()).collect()
    }

    async fn retry<T, F>(&self, step: impl Fn() -> F) -> Result<T, Halt>
    where
        F: Future<Output = Result<T, ServiceError>>,
    {
        self.retry.run(&self.handle, step).await
    }

    /// Runs a cancel-safe step until the shutdown.
    async fn unless_stopped<T>(&self, step: impl Future<Output = Result<T, Halt>>) -> Result<T, Halt> {
        self.handle.stop.run_until_cancelled(step).await.unwrap_or(Err(Halt::Shutdown))
    }
}
