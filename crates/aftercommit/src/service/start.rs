//! The steps of a service's startup, each of which waits out an unavailable server.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use aftercommit_core::{Broker, ConfigError, ConsumerName, backoff, chain, inert};
use aftercommit_inbox::deployment::{BrokerMove, Queues, announce, declare};
use aftercommit_inbox::{InboxStore, Retention, RetentionStore, Running};
use futures_util::TryFutureExt as _;

use super::defaults::{log_guarantees, resolve_sources, verifiable_route};
use super::{BrokerSource, Brokers, Parts, ServiceError};
use crate::{connect, product_of};

const FIRST_DELAY: Duration = Duration::from_millis(250);
const MAX_DELAY: Duration = Duration::from_secs(5);

/// What has started so far. It outlives an interrupted or failed startup, so that it is shut down gracefully.
#[derive(Default)]
pub(super) struct Started {
    pub(super) consumers: Option<Running>,
    pub(super) relay: Option<aftercommit_outbox::Running>,
}

impl<S: InboxStore + RetentionStore> Parts<S> {
    /// Checks and completes the settings that need no server.
    pub(super) fn resolve(&mut self) -> Result<(), ServiceError> {
        if self.consumers.is_empty() && self.relay.is_none() {
            let reason = "it has nothing to run; add a consumer or the relay".to_owned();
            return Err(ConfigError::Invalid { what: "the service", reason }.into());
        }
        let product = match &self.broker {
            BrokerSource::Url(url) => product_of(url.expose())?.name,
            BrokerSource::Connected(broker) => broker.product(),
        };
        if let Some(url) = &self.previous_broker {
            product_of(url.expose())?;
        }
        for (subscription, _) in &mut self.consumers {
            subscription.migrates_broker &= self.migrates;
            *subscription = subscription.clone().with_topic_prefix(&self.topic_prefix);
        }
        // The first declaration of a topic decides whether it can keep an order.
        self.consumers.sort_by_key(|(subscription, _)| !subscription.requires_order);
        let mut subscriptions =
            Vec::from_iter(self.consumers.iter_mut().map(|(subscription, _)| subscription));
        if self.stores_failures {
            subscriptions.iter_mut().for_each(|it| it.failures = aftercommit_core::FailureStorage::Database);
        }
        Ok(resolve_sources(&mut subscriptions, product)?)
    }

    /// A shutdown lets a running migration finish.
    pub(super) async fn migrate(&self) -> Result<(), ServiceError> {
        if self.migrates {
            match self.retry(|| self.store.apply_migrations().map_err(ServiceError::Migrate)).await {
                Err(interrupted) if interrupted.is_retryable() => return Ok(()),
                result => result?,
            }
        }
        #[cfg(feature = "endpoints")]
        self.monitor_status();
        self.handle.state().is_migrated = true;
        Ok(())
    }

    #[cfg(feature = "endpoints")]
    fn monitor_status(&self) {
        use aftercommit_admin::status::{Monitor, Side};

        let sides = [self.consumers.first().map(|_| Side::Inbox), self.relay.as_ref().map(|_| Side::Outbox)];
        self.handle.state().monitor = Some(Monitor::new(&self.store, sides.into_iter().flatten()));
    }

    /// Declares the consumers' sources, and returns the move that must precede their start. Cancel safe.
    pub(super) async fn connect(&self) -> Result<(Brokers, Option<BrokerMove>), ServiceError> {
        let broker = match &self.broker {
            BrokerSource::Url(url) => self.retry(|| connect(url.expose()).err_into()).await?,
            BrokerSource::Connected(broker) => Arc::clone(broker),
        };
        let subscriptions = Vec::from_iter(self.consumers.iter().map(|(it, _)| it.clone()));
        let previous = match &self.previous_broker {
            Some(url) => Some(self.retry(|| connect(url.expose()).err_into()).await?),
            None => None,
        };
        let plan = || BrokerMove::plan(&self.store, &broker, previous.clone(), &subscriptions);
        let broker_move = self.retry(|| plan().map_err(ServiceError::Deployment)).await?;
        let queues = if self.declares { Queues::DeclaredNext } else { Queues::MayExist };
        if !subscriptions.is_empty() {
            self.retry(|| {
                announce(&self.store, &*broker, &subscriptions, queues).map_err(ServiceError::Deployment)
            })
            .await?;
        }
        if self.declares {
            for (subscription, _) in &self.consumers {
                self.retry(|| {
                    declare(&self.store, &*broker, subscription).map_err(ServiceError::starting(subscription))
                })
                .await?;
            }
        }
        Ok((Brokers { current: broker, previous }, broker_move))
    }

    /// Starts the relay last, so that it publishes nothing before the consumers' queues are checked. Cancel safe.
    pub(super) async fn start(&self, brokers: Brokers, started: &mut Started) -> Result<(), ServiceError> {
        let broker = Arc::clone(&brokers.current);
        let retentions = self.default_retentions(&*broker).await?;
        for (subscription, consumer) in &self.consumers {
            let consumer = match (consumer.retention_age(), retentions.get(&subscription.consumer)) {
                (None, Some(&Some(retention))) => consumer.clone().retention(retention),
                _ => consumer.clone(),
            };
            let consumer = if self.declares { consumer.declare_when_missing(true) } else { consumer };
            let start = || consumer.clone().start(Arc::clone(&broker), subscription.clone());
            let next = self.retry(|| start().map_err(ServiceError::starting(subscription))).await?;
            log_guarantees(subscription, &consumer, self.prunes);
            self.add_consumer(started, next);
        }
        started.relay = self.retry(|| self.start_relay(&brokers).err_into()).await?;
        self.handle.state().relay =
            started.relay.as_ref().map(|it| (it.signals().to_vec(), it.wake_handle()));
        self.handle.started.cancel();
        Ok(())
    }

    pub(super) fn add_consumer(&self, started: &mut Started, next: Running) {
        let all = started.consumers.take().into_iter().fold(next, Running::join);
        self.handle.state().consumers = Some((all.health(), all.counts(), all.pause_handle()));
        started.consumers = Some(all);
    }

    /// Returns the safe retention of each inbox that needs one. Subscriptions with one consumer name share an inbox.
    async fn default_retentions(
        &self,
        broker: &dyn Broker,
    ) -> Result<HashMap<&ConsumerName, Option<Retention>>, ServiceError> {
        let mut retentions = HashMap::new();
        for (subscription, consumer) in &self.consumers {
            let name = &subscription.consumer;
            if self.prunes && consumer.retention_age().is_none() && !retentions.contains_key(name) {
                let all = self.consumers.iter().map(|(other, _)| other);
                let same_inbox = Vec::from_iter(all.filter(|other| other.consumer == *name));
                let read = || {
                    Retention::for_republished_sources(broker, &same_inbox, self.republishing)
                        .map_err(ServiceError::starting(subscription))
                };
                retentions.insert(name, self.retry(read).await?);
            }
        }
        Ok(retentions)
    }

    async fn start_relay(
        &self,
        brokers: &Brokers,
    ) -> Result<Option<aftercommit_outbox::Running>, aftercommit_outbox::RelayError> {
        let Some(start) = &self.relay else { return Ok(None) };
        let broker = &brokers.current;
        let mut routes = Vec::new();
        for (subscription, _) in &self.consumers {
            routes.extend(verifiable_route(&**broker, subscription).await?);
        }
        let running = start(brokers, routes.clone(), &self.topic_prefix).await?;
        tracing::info!(
            required_queues = ?Vec::from_iter(routes.iter().map(|route| &route.source)),
            "the relay publishes each event to {} at least once; only events with a sequence can keep their order after a failed publish",
            broker.product()
        );
        Ok(Some(running))
    }

    /// Repeats a step while its error is retryable. It returns such an error only at a shutdown.
    pub(super) async fn retry<T, F>(&self, step: impl Fn() -> F) -> Result<T, ServiceError>
    where
        F: Future<Output = Result<T, ServiceError>>,
    {
        let mut failures = 0_u32;
        loop {
            let error = match step().await {
                Err(error) if error.is_retryable() => error,
                result => {
                    self.handle.state().start_error = None;
                    return result;
                }
            };
            tracing::warn!(error = %inert(chain(&error)), "the service cannot start yet; retrying");
            self.handle.state().start_error = Some(chain(&error));
            let delay = tokio::time::sleep(backoff::delay(failures, FIRST_DELAY, MAX_DELAY));
            self.handle.stop.run_until_cancelled(delay).await.ok_or(error)?;
            failures = failures.saturating_add(1);
        }
    }
}
