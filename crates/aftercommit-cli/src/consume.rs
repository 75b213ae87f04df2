//! The `consume` command.

mod handler;
mod insert;
#[cfg(feature = "postgres")]
mod postgres;
mod progress;
#[cfg(feature = "sqlite")]
mod sqlite;
mod value;

use std::time::Duration;

use aftercommit::core::Fault;
use aftercommit::inbox::RetentionStore;
use aftercommit::{Consumer, ConsumerError, Running};
use tokio_util::sync::CancellationToken;

use self::handler::{Dialect, SqlHandler};
use crate::args::ConsumeArgs;
use crate::config::{Config, broker_url, database_url, missing_url};
use crate::database::{Database, DatabaseLabel, Purpose};
use crate::error::CliError;
use crate::interrupt::stoppable;
use crate::relay::UNSAFE_ADVICE;
use crate::service::Service;
use crate::{exit, output};

const ON_INTERRUPT: &str = "finishing the messages in flight";
const TABLES_ADVICE: &str = "fix the cause named above; `aftercommit migrate` creates the inbox tables";
const TOPOLOGY_ADVICE: &str = "fix the causes named above; `aftercommit doctor --config FILE` lists them";

/// Within Prometheus's usual scrape interval.
const LAG_INTERVAL: Duration = Duration::from_secs(10);

pub(crate) async fn run(args: &ConsumeArgs) -> Result<u8, CliError> {
    let config = Config::load(&args.config)?;
    let broker = broker_url(args.broker.as_deref(), Some(&config))?.ok_or_else(|| missing_url("broker"))?;
    let url =
        database_url(args.database.as_deref(), Some(&config))?.ok_or_else(|| missing_url("database"))?;
    let purpose = if args.check { Purpose::Check } else { Purpose::Service };
    // Safe to abort at any point: the broker redelivers what is not acknowledged.
    stoppable(ON_INTERRUPT, async |stop| {
        let service = Service::start(&args.service).await?;
        let open = async || Database::open_for(purpose, &url, &args.store, DatabaseLabel::ONLY).await;
        let Some(database) = service.retry(stop, open).await? else { return Ok(exit::OK) };
        let job = Job { args, config: &config, broker: &broker, service: &service, stop };
        let done = match &database {
            #[cfg(feature = "postgres")]
            Database::Postgres(store) => job.run(store).await,
            #[cfg(feature = "sqlite")]
            Database::Sqlite(store) => job.run(store).await,
        };
        database.close().await;
        done.map(|()| exit::OK)
    })
    .await
}

/// Prepares every statement without running it.
pub(crate) async fn check_statements(database: &Database, config: &Config) -> Result<(), CliError> {
    match database {
        #[cfg(feature = "postgres")]
        Database::Postgres(store) => SqlHandler::prepare(store, config).await.map(drop),
        #[cfg(feature = "sqlite")]
        Database::Sqlite(store) => SqlHandler::prepare(store, config).await.map(drop),
    }
}

struct Job<'a> {
    args: &'a ConsumeArgs,
    config: &'a Config,
    broker: &'a str,
    service: &'a Service,
    stop: &'a CancellationToken,
}

impl Job<'_> {
    async fn run<S: Dialect + RetentionStore>(&self, store: &S) -> Result<(), CliError> {
        let Self { args, config, service, stop, .. } = *self;
        if args.check {
            SqlHandler::prepare(store, config).await?;
            let count: usize = config.routes.iter().map(|route| route.statements.len()).sum();
            let plural = if count == 1 { "" } else { "s" };
            output::out(format!("{} is valid: prepared {count} statement{plural}", args.config.display()));
            return Ok(());
        }
        let Some(running) = service.retry(stop, async || self.start(store).await).await? else {
            return Ok(());
        };
        output::err(format!("consuming from {}; press Ctrl-C to stop", config.subscription.source));
        service.watch_consumer(running.health());
        let counts = running.counts();
        let until = async {
            tokio::select! {
                () = stop.cancelled() => {}
                () = progress::report(&counts) => {}
                () = service.probe("database", || store.open()) => {}
            }
        };
        let done = running.until(until).await;
        output::err(format!("stopped: {}", progress::summary(&counts)));
        done.map_err(failed)
    }

    async fn start<S: Dialect + RetentionStore>(&self, store: &S) -> Result<Running, CliError> {
        let config = self.config;
        // First, so that a wrong statement or database leaves nothing behind.
        let handler = SqlHandler::prepare(store, config).await?;
        if config.migrate {
            store
                .create_tables()
                .await
                .map_err(CliError::context_or("failed to create the inbox tables", TABLES_ADVICE))?;
        }
        let broker = aftercommit::connect(self.broker).await;
        let broker = broker.map_err(CliError::context("failed to connect to the broker"))?;
        if config.declare {
            let declared = broker.declare(&config.subscription).await;
            let others = if config.subscription.has_failures_at_broker() {
                ", retry tiers or dead letters"
            } else {
                ""
            };
            declared.map_err(CliError::context(format!("failed to create the source{others}")))?;
        }
        let mut consumer = Consumer::new(store.clone(), handler)
            .ids(config.ids.clone())
            .max_batch(config.max_batch)
            .lag_every(Some(LAG_INTERVAL))
            .circuit_breaker_if(handler::may_fail_every_message);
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
        consumer.start(broker, config.subscription.clone()).await.map_err(failed)
    }
}

fn failed(error: ConsumerError) -> CliError {
    match error {
        ConsumerError::Config(error) => error.into(),
        ConsumerError::Store(ref store) if store.fault() == Fault::Unsafe => {
            CliError::new(error, Some(UNSAFE_ADVICE))
        }
        ConsumerError::Store(ref store) if !store.is_retryable() => CliError::new(error, Some(TABLES_ADVICE)),
        ConsumerError::Topology(_) => CliError::new(error, Some(TOPOLOGY_ADVICE)),
        _ => CliError::new(error, None),
    }
}
