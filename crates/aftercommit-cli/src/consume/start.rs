//! Starts one consumer for the sources that run statements or post, and one for each mirror.

use std::sync::Arc;
use std::time::Duration;

use aftercommit::core::ConfigError;
use aftercommit::core::budget::{DEFAULT_MEMORY_BUDGET, MIN_MEMORY_BUDGET};
use aftercommit::inbox::deployment::{BrokerMove, Queues, announce, declare};
use aftercommit::inbox::{InboxStore, RetentionStore};
use aftercommit::{Broker, Consumer, ConsumerError, Message, Retention, Running, Subscription, outbox};
use aftercommit_diagnostics::command::CommandError;
use aftercommit_mirror::{Background, MirrorDatabase as _};
use aftercommit_statements::{Effects, StatementStore as _};
use futures_util::future::LocalBoxFuture;
use futures_util::{FutureExt as _, StreamExt as _, stream};

use super::{Job, TABLES_ADVICE, check, failed};
use crate::database::with_store;
use crate::relay::connect_previous;

/// Within Prometheus's usual scrape interval.
const LAG_INTERVAL: Duration = Duration::from_secs(10);

/// Each start uses a database connection.
const CONCURRENT_STARTS: usize = 4;

/// Starts a consumer, whose type depends on the database.
pub(super) type Start = Box<
    dyn FnOnce(Arc<dyn Broker>, Option<Retention>) -> LocalBoxFuture<'static, Result<Running, ConsumerError>>,
>;

/// What the command runs.
pub(super) struct Started {
    pub(super) consumers: Running,
    pub(super) mirrors: Vec<Box<dyn Background>>,
    pub(super) relay: Option<outbox::Running>,
}

impl Job<'_> {
    /// Returns the broker with the file's sources, and the move that must precede their start.
    pub(super) async fn connect(&self) -> Result<(Arc<dyn Broker>, Option<BrokerMove>), CommandError> {
        let Self { config, database, .. } = *self;
        // First, so that a wrong statement or database leaves nothing behind.
        check(database, config).await?;
        if config.migrate {
            let migrated = with_store!(database, |store| store.migrate().await);
            migrated.map_err(CommandError::context_or("failed to create the inbox tables", TABLES_ADVICE))?;
        }
        let broker = aftercommit::connect(self.broker).await;
        let broker = broker.map_err(CommandError::context("failed to connect to the broker"))?;
        let previous = connect_previous(self.previous_broker).await?;
        let all = &config.subscriptions;
        let planned = with_store!(database, |store| BrokerMove::plan(store, &broker, previous, all).await);
        let broker_move = planned.map_err(failed)?;
        // `publish --config` declares the queues too.
        let announced = with_store!(database, |store| announce(store, &*broker, all, Queues::MayExist).await);
        announced.map_err(failed)?;
        for subscription in config.subscriptions.iter().filter(|_| config.declare) {
            let declared = with_store!(database, |store| declare(store, &*broker, subscription).await);
            let others =
                if subscription.has_failures_at_broker() { ", retry tiers or dead letters" } else { "" };
            declared.map_err(|error| match error {
                ConsumerError::Broker(error) => {
                    CommandError::context(format!("failed to create the source{others}"))(error)
                }
                error => failed(error),
            })?;
        }
        Ok((broker, broker_move))
    }

    pub(super) async fn start(
        &self,
        broker: &Arc<dyn Broker>,
        previous: Option<&Arc<dyn Broker>>,
        effects: &Arc<Effects>,
    ) -> Result<Started, CommandError> {
        let Self { config, database, mapping, .. } = *self;
        let routed = Vec::from_iter(config.routed().cloned());
        let mut starts = Vec::new();
        // Before the relay starts, because preparing the statements can fail.
        if !routed.is_empty() && self.posts.is_none() {
            starts.push(self.routed(routed.clone(), effects, None).await?);
        }
        let retention = if config.derives_retention() {
            let derived = Retention::for_sources(&**broker, &Vec::from_iter(&config.subscriptions)).await;
            derived.map_err(CommandError::context("failed to read the source's retention"))?
        } else {
            config.retention.map(Retention::new)
        };
        let mut mirrors = Vec::new();
        for subscription in &config.subscriptions {
            let Some(mirror) = config.mirrors.get(&subscription.source) else { continue };
            let effects = Arc::clone(effects);
            let count = move |_: &Message| effects.applied();
            starts.push(with_store!(database, |store| {
                let (consumer, background) =
                    store.mirror_consumer(mirror, subscription, mapping.decoder.clone(), &**broker).await?;
                mirrors.push(background);
                let consumer = consumer.max_batch(config.max_mirror_batch).on_committed(count);
                self.with_limits(consumer, vec![subscription.clone()])
            }));
        }
        let relay = self.start_relay(broker, previous).await?;
        if self.posts.is_some() {
            starts
                .push(self.routed(routed, effects, relay.as_ref().map(outbox::Running::wake_handle)).await?);
        }
        let starts = starts.into_iter().map(|start| start(Arc::clone(broker), retention));
        let results = stream::iter(starts).buffered(CONCURRENT_STARTS).collect().await;
        match all_or_none(results).await {
            Ok(consumers) => Ok(Started { consumers, mirrors, relay }),
            Err(error) => {
                if let Some(relay) = relay {
                    // The consumer's error is the one to fix.
                    let _ = relay.until(async {}).await;
                }
                Err(failed(error))
            }
        }
    }

    /// The consumer of the file's routes.
    pub(super) async fn routed(
        &self,
        subscriptions: Vec<Subscription>,
        effects: &Arc<Effects>,
        relay: Option<outbox::WakeHandle>,
    ) -> Result<Start, CommandError> {
        let Self { config, database, mapping, .. } = *self;
        let name = &config.first().consumer;
        let effects = Arc::clone(effects);
        with_store!(database, |store| {
            let consumer = match self.posts {
                Some(posts) => posts.consumer(store.clone(), name, mapping, effects, relay),
                None => store.statement_consumer(name, mapping, config.max_batch, effects).await?,
            };
            let consumer = if config.ordered_keyless { consumer.ordered_keyless() } else { consumer };
            Ok(self.with_limits(consumer, subscriptions))
        })
    }

    fn with_limits<S: InboxStore + RetentionStore>(
        &self,
        consumer: Consumer<S>,
        subscriptions: Vec<Subscription>,
    ) -> Start {
        let config = self.config;
        let memory =
            (DEFAULT_MEMORY_BUDGET / config.subscriptions.len() * subscriptions.len()).max(MIN_MEMORY_BUDGET);
        let mut consumer =
            consumer.lag_every(Some(LAG_INTERVAL)).memory_budget(memory).declare_when_missing(config.declare);
        if config.circuit_breaker {
            consumer = consumer.circuit_breaker();
        }
        if let Some((messages, per)) = config.rate_limit {
            consumer = consumer.rate_limit(messages, per);
        }
        if let Some((lanes, _)) = config.lanes {
            consumer = consumer.lanes(lanes);
        }
        Box::new(move |broker, retention| {
            let consumer = retention.into_iter().fold(consumer, Consumer::retention);
            consumer.start_all(broker, subscriptions).boxed_local()
        })
    }
}

/// Joins the consumers, or shuts them down if one has failed to start.
async fn all_or_none(results: Vec<Result<Running, ConsumerError>>) -> Result<Running, ConsumerError> {
    let (started, errors): (Vec<_>, Vec<_>) = results.into_iter().partition(Result::is_ok);
    match (started.into_iter().flatten().reduce(Running::join), errors.into_iter().find_map(Result::err)) {
        (Some(running), None) => Ok(running),
        (Some(running), Some(error)) => running.until(async {}).await.and(Err(error)),
        (None, error) => Err(error.unwrap_or(ConfigError::Empty { what: "the list of sources" }.into())),
    }
}
