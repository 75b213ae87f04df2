//! The `consume` command.

mod converter;
mod dialect;
mod dry_run;
mod handler;
mod insert;
#[cfg(feature = "mysql")]
mod mysql;
mod order;
#[cfg(feature = "postgres")]
mod postgres;
mod progress;
#[cfg(feature = "sqlite")]
mod sqlite;

use std::sync::Arc;
use std::time::Duration;

use aftercommit::core::Fault;
use aftercommit::inbox::RetentionStore;
use aftercommit::{ConsumerError, Running};
use tokio_util::sync::CancellationToken;

use self::dialect::Dialect;
use self::handler::{BuildConsumer, SqlHandler};
use self::progress::Effects;
use crate::args::ConsumeArgs;
use crate::config::{Config, broker_url, missing_url, required_database_url};
use crate::database::{Database, DatabaseLabel, Purpose, with_store};
use crate::error::CliError;
use crate::interrupt::stoppable;
use crate::mapping::Mapping;
use crate::service::Service;
use crate::{exit, output};

const ON_INTERRUPT: &str = "finishing the messages in flight";
const TABLES_ADVICE: &str = "fix the cause named above; `aftercommit migrate` creates the inbox tables";
const TOPOLOGY_ADVICE: &str = "fix the causes named above; `aftercommit doctor --config FILE` lists them";

/// Within Prometheus's usual scrape interval.
const LAG_INTERVAL: Duration = Duration::from_secs(10);

pub(crate) async fn run(args: &ConsumeArgs) -> Result<u8, CliError> {
    let config = Config::load(&args.config, args.database.as_deref())?;
    let mapping = Arc::new(config.mapping_with_registry(args.schema_registry.as_deref())?);
    let is_service = !args.check && args.samples.is_none();
    let broker = match args.samples {
        Some(_) => None,
        None => {
            Some(broker_url(args.broker.as_deref(), Some(&config))?.ok_or_else(|| missing_url("broker"))?)
        }
    };
    let url = required_database_url(args.database.as_deref(), Some(&config))?;
    let purpose = if is_service { Purpose::Service } else { Purpose::Check };
    let store = args.store.for_statements(&config);
    // Safe to abort at any point: the broker redelivers what is not acknowledged.
    stoppable(ON_INTERRUPT, async |stop| {
        let service = Service::start(&args.service).await?;
        let open = async || Database::open_for(purpose, &url, &store, DatabaseLabel::ONLY).await;
        let Some(database) = service.retry(stop, open).await? else { return Ok(exit::OK) };
        let broker = broker.as_deref().unwrap_or_default();
        let job = Job { args, config: &config, mapping: &mapping, broker, service: &service, stop };
        let done = with_store!(&database, |store| job.run(store).await);
        database.close().await;
        done
    })
    .await
}

/// Prepares the statements without running them.
pub(crate) async fn check_statements(database: &Database, config: &Config) -> Result<(), CliError> {
    with_store!(database, |store| check(store, config).await.map(drop))
}

/// Checks the config file against the database. Returns the numbers of prepared statements, and of those that need the outbox
/// that the first start creates.
async fn check<S: Dialect>(store: &S, config: &Config) -> Result<(usize, usize), CliError> {
    let max_lanes = (store.max_sessions() / config.subscriptions.len()).max(1);
    if let Some((_, at)) = config.lanes.as_ref().filter(|(lanes, _)| *lanes > max_lanes) {
        let cause =
            if store.product() == "sqlite" { "" } else { " with the pool size in the database's URL" };
        return Err(at.error(format!("the maximum on {} is {max_lanes}{cause}", store.product())));
    }
    let (mut prepared, mut skipped) = (0, 0);
    for route in &config.mapping.routes {
        for statement in &route.statements {
            let is_unmigrated =
                async || store.check().await.is_err_and(|error| error.fault() == Fault::Schema);
            if config.migrate && statement.uses_outbox() && is_unmigrated().await {
                skipped += 1;
            } else {
                handler::prepare(store, route, statement).await?;
                prepared += 1;
            }
        }
    }
    Ok((prepared, skipped))
}

struct Job<'a> {
    args: &'a ConsumeArgs,
    config: &'a Config,
    mapping: &'a Arc<Mapping>,
    broker: &'a str,
    service: &'a Service,
    stop: &'a CancellationToken,
}

impl Job<'_> {
    async fn run<S: BuildConsumer + RetentionStore>(&self, store: &S) -> Result<u8, CliError> {
        let Self { args, config, mapping, service, stop, .. } = *self;
        if let Some(file) = &args.samples {
            return dry_run::run(store, config, mapping, (file, &args.sample)).await;
        }
        if args.check {
            let (count, skipped) = check(store, config).await?;
            let plural = if count == 1 { "" } else { "s" };
            let more = (skipped > 0)
                .then(|| format!(", and skipped {skipped} for the outbox, which the first start creates"));
            output::out(format!(
                "{} is valid: prepared {count} statement{plural}{}",
                args.config.display(),
                more.unwrap_or_default()
            ));
            return Ok(exit::OK);
        }
        let effects = Arc::new(Effects::new(&config.first().consumer));
        let Some(running) = service.retry(stop, async || self.start(store, &effects).await).await? else {
            return Ok(exit::OK);
        };
        let sources = Vec::from_iter(config.subscriptions.iter().map(|it| it.source.as_str()));
        if let Some(call) =
            args.store.for_statements(config).cause_of_xa().filter(|_| store.product() == "mysql")
        {
            output::err(format!(
                "using XA transactions, because the procedure called at {} could commit; if it cannot, pass --mysql-transactions plain",
                call.at
            ));
        }
        output::err(order::describe(config, running.delivery_order()));
        output::err(format!("consuming from {}; press Ctrl-C to stop", sources.join(", ")));
        service.watch_consumer(running.health());
        let counts = running.counts();
        let until = async {
            tokio::select! {
                () = stop.cancelled() => {}
                () = progress::report(&counts, &effects) => {}
                () = service.probe("database", || store.open()) => {}
            }
        };
        let done = running.until(until).await;
        output::err(format!("stopped: {}", progress::summary(&counts, &effects)));
        done.map(|()| exit::OK).map_err(failed)
    }

    async fn start<S: BuildConsumer + RetentionStore>(
        &self,
        store: &S,
        effects: &Arc<Effects>,
    ) -> Result<Running, CliError> {
        let config = self.config;
        // First, so that a wrong statement or database leaves nothing behind.
        check(store, config).await?;
        if config.migrate {
            store
                .create_tables()
                .await
                .map_err(CliError::context_or("failed to create the inbox tables", TABLES_ADVICE))?;
        }
        let handler = SqlHandler::prepare(store, self.mapping).await?;
        let broker = aftercommit::connect(self.broker).await;
        let broker = broker.map_err(CliError::context("failed to connect to the broker"))?;
        for subscription in config.subscriptions.iter().filter(|_| config.declare) {
            let declared = broker.declare(subscription).await;
            let others =
                if subscription.has_failures_at_broker() { ", retry tiers or dead letters" } else { "" };
            declared.map_err(CliError::context(format!("failed to create the source{others}")))?;
        }
        let (effects, mapping) = (Arc::clone(effects), Arc::clone(self.mapping));
        let routes = Arc::clone(self.mapping);
        let mut consumer = converter::install(
            store.consumer(handler, config.max_batch),
            self.mapping,
            &config.first().consumer,
        )
        .on_committed(move |message| effects.committed(&mapping, message))
        .max_batch(config.max_batch)
        .lag_every(Some(LAG_INTERVAL))
        .circuit_breaker_ignores(move |message| handler::had_no_effect(&routes, message))
        .circuit_breaker_if(handler::may_fail_every_message);
        if config.ordered_keyless {
            consumer = consumer.ordered_keyless();
        }
        if config.circuit_breaker {
            consumer = consumer.circuit_breaker();
        }
        if let Some((messages, per)) = config.rate_limit {
            consumer = consumer.rate_limit(messages, per);
        }
        if let Some((lanes, _)) = config.lanes {
            consumer = consumer.lanes(lanes);
        }
        if let Some(age) = config.retention {
            consumer = consumer.retention(age);
        }
        consumer.start_all(broker, config.subscriptions.clone()).await.map_err(failed)
    }
}

fn failed(error: ConsumerError) -> CliError {
    match error {
        ConsumerError::Config(error) => error.into(),
        ConsumerError::Store(ref store) if !store.is_retryable() => CliError::new(error, Some(TABLES_ADVICE)),
        ConsumerError::Topology(_) => CliError::new(error, Some(TOPOLOGY_ADVICE)),
        _ => CliError::new(error, None),
    }
}
