//! The `consume` command.

mod broker_move;
mod dry_run;
mod order;
#[cfg_attr(not(feature = "http"), path = "consume/no_post.rs")]
mod post;
mod progress;
mod relay;
mod start;
mod try_mirror;
#[cfg(feature = "http")]
mod try_post;

use std::sync::Arc;
use std::time::Duration;

use aftercommit::ConsumerError;
use aftercommit::admin::status::{Monitor, Side};
use aftercommit::core::{Fault, Signal};
use aftercommit::inbox::InboxStore as _;
use aftercommit::inbox::deployment::BrokerMove;
use aftercommit_diagnostics::command::CommandError;
use aftercommit_statements::{Effects, Mapping, StatementStore as _};
use futures_util::future::join_all;
use tokio_util::sync::CancellationToken;

use self::post::Posts;
use self::start::Started;
use crate::args::ConsumeArgs;
use crate::config::{Config, broker_url, missing_url, previous_broker_url, required_database_url};
use crate::database::{Database, DatabaseLabel, Purpose, with_store};
use crate::interrupt::stoppable;
use crate::service::Service;
use crate::{exit, output};

const ON_INTERRUPT: &str = "finishing the messages in flight";
const TABLES_ADVICE: &str = "fix the cause named above; `aftercommit migrate` creates the inbox tables";
const TOPOLOGY_ADVICE: &str = "fix the causes named above; `aftercommit doctor --config FILE` lists them";

pub(crate) async fn run(args: &ConsumeArgs) -> Result<u8, CommandError> {
    let mut config = Config::load(&args.config, args.database.as_deref())?;
    args.broker.iter().try_for_each(|url| config.adapt_to_broker(url))?;
    let mapping = Arc::new(config.mapping_with_registry(args.schema_registry.as_deref())?);
    // Before it waits for a server.
    let posts = config.posting.as_ref().map(Posts::new).transpose()?;
    if posts.is_none() && args.sample.send {
        return Err(CommandError::Usage("the config file has no `post`; omit --send".to_owned()));
    }
    let verifies_samples = args.sample.send && config.posting.as_ref().is_some_and(|it| it.verifies);
    if let (Some(posts), Some(file), false) = (&posts, &args.samples, verifies_samples) {
        return posts.try_samples(None, &config, &mapping, (file, &args.sample)).await;
    }
    let is_service = !args.check && args.samples.is_none();
    let broker = match args.samples {
        Some(_) => None,
        None => {
            Some(broker_url(args.broker.as_deref(), Some(&config))?.ok_or_else(|| missing_url("broker"))?)
        }
    };
    let previous_broker = match args.samples {
        Some(_) => None,
        None => previous_broker_url(args.previous_broker.as_deref(), Some(&config))?,
    };
    let url = required_database_url(args.database.as_deref(), Some(&config))?;
    let purpose = if is_service { Purpose::Service } else { Purpose::Check };
    let store = args.store.for_statements(&config);
    // Safe to abort at any point: the broker redelivers what is not acknowledged.
    stoppable(ON_INTERRUPT, async |stop| {
        let service = Service::start(&args.service).await?;
        // As a `Service` does. A sidecar often starts before its servers.
        let always_waits = is_service && config.posting.is_some() && args.service.wait.is_none();
        let service = if always_waits { service.with_wait(Duration::MAX) } else { service };
        let open = async || Database::open_for(purpose, &url, &store, DatabaseLabel::ONLY).await;
        let Some(database) = service.retry(stop, open).await? else { return Ok(exit::OK) };
        let broker = broker.as_deref().unwrap_or_default();
        let job = Job {
            args,
            database: &database,
            config: &config,
            mapping: &mapping,
            posts: posts.as_ref(),
            broker,
            previous_broker: previous_broker.as_deref(),
            service: &service,
            stop,
        };
        let done = job.run().await;
        database.close().await;
        done
    })
    .await
}

/// The numbers of statements that a check has handled.
#[derive(Default)]
pub(crate) struct Checked {
    prepared: usize,
    /// They need the outbox that the first start creates.
    skipped: usize,
}

/// Prepares the statements without running them, and checks the mirrored tables.
pub(crate) async fn check(database: &Database, config: &Config) -> Result<Checked, CommandError> {
    let product = database.product();
    let max_sessions = with_store!(database, |store| store.max_sessions());
    let max_lanes = (max_sessions / config.subscriptions.len()).max(1);
    let holds_connections = config.posting.is_none();
    if let Some((_, at)) = config.lanes.as_ref().filter(|(lanes, _)| holds_connections && *lanes > max_lanes)
    {
        let cause = if product == "sqlite" { "" } else { " with the pool size in the database's URL" };
        return Err(at.error(format!("the maximum on {product} is {max_lanes}{cause}")));
    }
    for mirror in config.mirrors.values() {
        database.for_mirrors().check(mirror).await?;
    }
    let mut checked = Checked::default();
    for route in &config.mapping.routes {
        for statement in &route.statements {
            let is_unmigrated = async || {
                let tables = with_store!(database, |store| store.check().await);
                tables.is_err_and(|error| error.fault() == Fault::Schema)
            };
            if config.migrate && statement.uses_outbox() && is_unmigrated().await {
                checked.skipped += 1;
            } else {
                with_store!(database, |store| store.check_statement(route, statement)).await?;
                checked.prepared += 1;
            }
        }
    }
    Ok(checked)
}

struct Job<'a> {
    args: &'a ConsumeArgs,
    database: &'a Database,
    config: &'a Config,
    mapping: &'a Arc<Mapping>,
    posts: Option<&'a Posts<'a>>,
    broker: &'a str,
    previous_broker: Option<&'a str>,
    service: &'a Service,
    stop: &'a CancellationToken,
}

impl Job<'_> {
    async fn run(&self) -> Result<u8, CommandError> {
        let Self { args, database, config, mapping, service, stop, .. } = *self;
        match (self.posts, &args.samples) {
            (Some(posts), Some(file)) => {
                return posts.try_samples(Some(database), config, mapping, (file, &args.sample)).await;
            }
            (Some(posts), None) if args.check => {
                output::out(format!("{} is valid: {}", args.config.display(), posts.connect().await));
                return Ok(exit::OK);
            }
            _ => {}
        }
        if let Some(file) = &args.samples {
            let source = args.sample.topic.as_ref().unwrap_or(&config.first().source);
            return match config.mirrors.get(source) {
                Some(mirror) => try_mirror::run(database, config, mirror, (file, &args.sample)).await,
                None if mapping.routes.is_empty() => Err(CommandError::Usage(format!(
                    "the config file has no source {source}; correct --topic"
                ))),
                None => dry_run::run(database, config, mapping, (file, &args.sample)).await,
            };
        }
        if args.check {
            let Checked { prepared: count, skipped } = check(database, config).await?;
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
        let Some((broker, broker_move)) = service.retry(stop, async || self.connect().await).await? else {
            return Ok(exit::OK);
        };
        if let Some(change) = &broker_move
            && !self.leave_previous_broker(change, &effects).await?
        {
            return Ok(exit::OK);
        }
        let previous = broker_move.as_ref().map(BrokerMove::previous);
        let Some(started) =
            service.retry(stop, async || self.start(&broker, previous, &effects).await).await?
        else {
            return Ok(exit::OK);
        };
        let Started { consumers: running, mirrors, relay } = started;
        let sources = Vec::from_iter(config.subscriptions.iter().map(|it| it.source.as_str()));
        if let Some(call) =
            args.store.for_statements(config).cause_of_xa().filter(|_| database.product() == "mysql")
        {
            output::err(format!(
                "using XA transactions, because the procedure called at {} could commit; if it cannot, pass --mysql-transactions plain",
                call.at
            ));
        }
        config.posting.iter().for_each(|posting| output::err(posting.describe()));
        output::err(order::describe(config, running.delivery_order()));
        output::err(format!("consuming from {}; press Ctrl-C to stop", sources.join(", ")));
        service.watch_consumer(running.health());
        let sides = std::iter::once(Side::Inbox).chain(relay.as_ref().map(|_| Side::Outbox));
        service.watch_status(with_store!(database, |store| Monitor::new(store, sides)));
        for mirror in &mirrors {
            service.watch_signal(mirror.signal().clone());
            running.health().report_signal(mirror.source(), mirror.signal());
        }
        let (counts, health, stopped) = (running.counts(), running.health(), stop.child_token());
        let until = async {
            tokio::select! {
                () = stop.cancelled() => {}
                () = progress::report(&counts, &effects) => {}
                () = service.probe(Signal::up("database"), || database.probe()) => {}
            }
        };
        let consumed = CancellationToken::new();
        let consume = async {
            let _guards = [stopped.drop_guard_ref(), consumed.drop_guard_ref()];
            running.until(until).await
        };
        let mirroring = join_all(mirrors.iter().map(|it| it.run(&health, &stopped)));
        let (done, _, published) = tokio::join!(consume, mirroring, self.run_relay(relay, &consumed));
        output::err(format!("stopped: {}", progress::summary(&counts, &effects)));
        done.map_err(failed).and(published).map(|()| exit::OK)
    }
}

fn failed(error: ConsumerError) -> CommandError {
    match error {
        ConsumerError::Config(error) => error.into(),
        ConsumerError::Store(ref store) if !store.is_retryable() => {
            CommandError::new(error, Some(TABLES_ADVICE))
        }
        ConsumerError::Topology(_) => CommandError::new(error, Some(TOPOLOGY_ADVICE)),
        _ => CommandError::new(error, None),
    }
}
