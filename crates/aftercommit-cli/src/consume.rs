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
mod start;
mod try_mirror;

use std::sync::Arc;

use aftercommit::ConsumerError;
use aftercommit::admin::status::{Monitor, Side};
use aftercommit::core::{Fault, Signal};
use aftercommit::inbox::RetentionStore;
use futures_util::future::join_all;
use tokio_util::sync::CancellationToken;

use self::dialect::Dialect;
use self::handler::BuildConsumer;
use self::progress::Effects;
use crate::args::ConsumeArgs;
use crate::config::{Config, broker_url, missing_url, required_database_url};
use crate::database::{Database, DatabaseLabel, Purpose, with_store};
use crate::error::CliError;
use crate::interrupt::stoppable;
use crate::mapping::Mapping;
use crate::mirror::{self, MirrorStore};
use crate::service::Service;
use crate::{exit, output};

const ON_INTERRUPT: &str = "finishing the messages in flight";
const TABLES_ADVICE: &str = "fix the cause named above; `aftercommit migrate` creates the inbox tables";
const TOPOLOGY_ADVICE: &str = "fix the causes named above; `aftercommit doctor --config FILE` lists them";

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

/// Prepares the statements without running them, and checks the mirrored tables.
pub(crate) async fn check_statements(database: &Database, config: &Config) -> Result<(), CliError> {
    with_store!(database, |store| check(store, config).await.map(drop))
}

/// Checks the config file against the database. Returns the numbers of prepared statements, and of those that need the outbox
/// that the first start creates.
async fn check<S: Dialect + MirrorStore>(store: &S, config: &Config) -> Result<(usize, usize), CliError> {
    let max_lanes = (store.max_sessions() / config.subscriptions.len()).max(1);
    if let Some((_, at)) = config.lanes.as_ref().filter(|(lanes, _)| *lanes > max_lanes) {
        let cause =
            if store.product() == "sqlite" { "" } else { " with the pool size in the database's URL" };
        return Err(at.error(format!("the maximum on {} is {max_lanes}{cause}", store.product())));
    }
    for mirror in config.mirrors.values() {
        mirror::check(store, mirror).await?;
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
    async fn run<S: BuildConsumer + MirrorStore + RetentionStore>(&self, store: &S) -> Result<u8, CliError> {
        let Self { args, config, mapping, service, stop, .. } = *self;
        if let Some(file) = &args.samples {
            let source = args.sample.topic.as_ref().unwrap_or(&config.first().source);
            return match config.mirrors.get(source) {
                Some(mirror) => try_mirror::run(store, config, mirror, (file, &args.sample)).await,
                None if mapping.routes.is_empty() => {
                    Err(CliError::Usage(format!("the config file has no source {source}; correct --topic")))
                }
                None => dry_run::run(store, config, mapping, (file, &args.sample)).await,
            };
        }
        if args.check {
            let (count, skipped) = check(store, config).await?;
            let plural = if count == 1 { "" } else { "s" };
            let more = (skipped > 0)
                .then(|| format!(", and skipped {skipped} for the outbox, which the first start creates"));
            let prepared = config
                .routed()
                .next()
                .map(|_| format!("prepared {count} statement{plural}{}", more.unwrap_or_default()));
            let mirrors = config.mirrors.values().map(|mirror| format!("can mirror {}", mirror.table));
            let checked = Vec::from_iter(prepared.into_iter().chain(mirrors)).join("; ");
            output::out(format!("{} is valid: {checked}", args.config.display()));
            return Ok(exit::OK);
        }
        let effects = Arc::new(Effects::new(&config.first().consumer));
        let Some((running, mirrors)) =
            service.retry(stop, async || self.start(store, &effects).await).await?
        else {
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
        service.watch_status(Monitor::new(store, [Side::Inbox]));
        for mirror in &mirrors {
            service.watch_signal(mirror.signal.clone());
            running.health().report_signal(&mirror.scope.source, &mirror.signal);
        }
        let (counts, health, stopped) = (running.counts(), running.health(), stop.child_token());
        let until = async {
            tokio::select! {
                () = stop.cancelled() => {}
                () = progress::report(&counts, &effects) => {}
                () = service.probe(Signal::up("database"), || store.open()) => {}
            }
        };
        let consume = async {
            let _guard = stopped.drop_guard_ref();
            running.until(until).await
        };
        let (done, _) = tokio::join!(consume, join_all(mirrors.iter().map(|it| it.run(&health, &stopped))));
        output::err(format!("stopped: {}", progress::summary(&counts, &effects)));
        done.map(|()| exit::OK).map_err(failed)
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
