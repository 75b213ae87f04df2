//! Starts one consumer for the sources that run statements, and one for each mirror.

use std::sync::Arc;
use std::time::Duration;

use aftercommit::core::ConfigError;
use aftercommit::core::budget::{DEFAULT_MEMORY_BUDGET, MIN_MEMORY_BUDGET};
use aftercommit::inbox::deployment::{Queues, announce, declare};
use aftercommit::inbox::{InboxStore, RetentionStore};
use aftercommit::{Consumer, ConsumerError, Retention, Running};
use futures_util::{StreamExt as _, stream};

use super::handler::{self, BuildConsumer, SqlHandler};
use super::progress::Effects;
use super::{Job, TABLES_ADVICE, check, converter, failed};
use crate::error::CliError;
use crate::mirror::{self, Maintenance, MirrorHandler, MirrorStore};

/// Within Prometheus's usual scrape interval.
const LAG_INTERVAL: Duration = Duration::from_secs(10);

/// Each start uses a database connection.
const CONCURRENT_STARTS: usize = 4;

impl Job<'_> {
    pub(super) async fn start<S: BuildConsumer + MirrorStore + RetentionStore>(
        &self,
        store: &S,
        effects: &Arc<Effects>,
    ) -> Result<(Running, Vec<Maintenance<S>>), CliError> {
        let config = self.config;
        // First, so that a wrong statement or database leaves nothing behind.
        check(store, config).await?;
        if config.migrate {
            store
                .create_tables()
                .await
                .map_err(CliError::context_or("failed to create the inbox tables", TABLES_ADVICE))?;
        }
        let (mut consumers, mut mirrors) = (Vec::new(), Vec::new());
        if config.routed().next().is_some() {
            consumers
                .push((self.for_statements(store, effects).await?, Vec::from_iter(config.routed().cloned())));
        }
        let broker = aftercommit::connect(self.broker).await;
        let broker = broker.map_err(CliError::context("failed to connect to the broker"))?;
        // `publish --config` declares the queues too.
        announce(store, &*broker, &config.subscriptions, Queues::MayExist).await.map_err(failed)?;
        for subscription in config.subscriptions.iter().filter(|_| config.declare) {
            let declared = declare(store, &*broker, subscription).await;
            let others =
                if subscription.has_failures_at_broker() { ", retry tiers or dead letters" } else { "" };
            declared.map_err(|error| match error {
                ConsumerError::Broker(error) => {
                    CliError::context(format!("failed to create the source{others}"))(error)
                }
                error => failed(error),
            })?;
        }
        let retention = if config.derives_retention() {
            let derived = Retention::for_sources(&*broker, &Vec::from_iter(&config.subscriptions)).await;
            derived.map_err(CliError::context("failed to read the source's retention"))?
        } else {
            config.retention.map(Retention::new)
        };
        for subscription in &config.subscriptions {
            let Some(mirror) = config.mirrors.get(&subscription.source) else { continue };
            let (scope, effects) = (mirror::scope(store, subscription).await?, Arc::clone(effects));
            let maintenance = Maintenance::new(store.clone(), mirror.clone(), scope.clone());
            let retained = maintenance.check_start(&*broker, subscription).await?;
            mirrors.push(maintenance);
            let decoder = self.mapping.decoder.clone();
            let consumer =
                MirrorHandler::new(store.clone(), mirror.clone(), scope, decoder, broker.product())
                    .with_history(retained)
                    .into_consumer()
                    .max_batch(config.max_mirror_batch)
                    .refuse_rebuild("it is a mirror, which only a new snapshot of its original rebuilds")
                    .on_committed(move |_| effects.applied());
            consumers.push((consumer, vec![subscription.clone()]));
        }
        let starts = consumers.into_iter().map(|(consumer, subscriptions)| {
            let consumer = self.with_limits(consumer, subscriptions.len());
            retention
                .into_iter()
                .fold(consumer, Consumer::retention)
                .start_all(Arc::clone(&broker), subscriptions)
        });
        let results = stream::iter(starts).buffered(CONCURRENT_STARTS).collect().await;
        Ok((all_or_none(results).await.map_err(failed)?, mirrors))
    }

    async fn for_statements<S: BuildConsumer>(
        &self,
        store: &S,
        effects: &Arc<Effects>,
    ) -> Result<Consumer<S>, CliError> {
        let config = self.config;
        let handler = SqlHandler::prepare(store, self.mapping).await?;
        let (effects, mapping, routes) =
            (Arc::clone(effects), Arc::clone(self.mapping), Arc::clone(self.mapping));
        let mut consumer = converter::install(
            store.consumer(handler, config.max_batch),
            self.mapping,
            &config.first().consumer,
        )
        .on_committed(move |message| effects.committed(&mapping, message))
        .max_batch(config.max_batch)
        .circuit_breaker_ignores(move |message| handler::had_no_effect(&routes, message))
        .circuit_breaker_if(handler::may_fail_every_message);
        let mut statements = self.mapping.routes.iter().flat_map(|route| &route.statements);
        if let Some(statement) = statements.find(|statement| statement.may_hide_events()) {
            consumer = consumer.refuse_rebuild(format!(
                "the statement at {} could append events again; append them in an INSERT of their own",
                statement.at
            ));
        }
        Ok(if config.ordered_keyless { consumer.ordered_keyless() } else { consumer })
    }

    /// `sources` is the number of this consumer's.
    fn with_limits<S: InboxStore>(&self, consumer: Consumer<S>, sources: usize) -> Consumer<S> {
        let config = self.config;
        let memory = (DEFAULT_MEMORY_BUDGET / config.subscriptions.len() * sources).max(MIN_MEMORY_BUDGET);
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
        consumer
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
