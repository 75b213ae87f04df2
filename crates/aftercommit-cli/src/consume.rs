//! The `consume` command.

mod consumers;
mod declare;
mod dry_run;
mod file;
mod order;
#[cfg_attr(not(feature = "http"), path = "consume/no_post.rs")]
mod post;
mod progress;
mod serve;
mod try_mirror;
#[cfg(feature = "http")]
mod try_post;

use std::path::Path;

use aftercommit::driver::Program;
use aftercommit::inbox::InboxStore as _;
use aftercommit_diagnostics::command::CommandError;

pub(crate) use self::declare::declare_sources;
use self::file::ConsumerFile;
pub(crate) use self::file::check;
pub(crate) use self::serve::BrokerUrls;
use crate::args::{ConsumeArgs, StoreArgs};
use crate::config::process::{check_compatible, shared};
use crate::config::{Config, broker_url, database_url, missing_url, previous_broker_url};
use crate::database::{Database, DatabaseLabel, Purpose, with_store};
use crate::interrupt::{stoppable, stoppable_child};
use crate::{exit, output, startup};

const ON_INTERRUPT: &str = "finishing the messages in flight";

pub(crate) async fn run(args: &ConsumeArgs) -> Result<u8, CommandError> {
    let files = args.config.iter().map(|path| ConsumerFile::load(path, args));
    let mut files = files.collect::<Result<Vec<_>, _>>()?;
    if let Some(samples) = &args.samples {
        return try_samples(args, &files, samples).await;
    }
    check_compatible(&configs(&files))?;
    serve::accept_topic_prefix(&mut files)?;
    let brokers = broker_urls(args, &configs(&files))?;
    let target = Target::of(args, &configs(&files))?;
    // Safe to abort at any point: the broker redelivers what is not acknowledged.
    stoppable_child(args.service.parent, ON_INTERRUPT, async |stop| {
        let program = startup::begin(&args.service, !args.check, stop).await?;
        let purpose = if args.check { Purpose::Check } else { Purpose::Service };
        let Some(database) = target.open(&program, purpose).await? else { return Ok(exit::OK) };
        let result = if args.check {
            print_checks(&database, &files).await
        } else {
            consume(&program, &database, &target.store, &brokers, files).await
        };
        database.close().await;
        result.map(|()| exit::OK)
    })
    .await
}

fn configs(files: &[ConsumerFile]) -> Vec<&Config> {
    files.iter().map(|file| &file.config).collect()
}

fn broker_urls(args: &ConsumeArgs, configs: &[&Config]) -> Result<BrokerUrls, CommandError> {
    let current = |config: &Config| broker_url(args.broker.as_deref(), Some(config));
    let previous = |config: &Config| previous_broker_url(args.previous_broker.as_deref(), Some(config));
    Ok(BrokerUrls {
        current: shared(configs, "broker", current)?.ok_or_else(|| missing_url("broker"))?,
        previous: shared(configs, "previous_broker", previous)?,
    })
}

/// The database of the process.
struct Target {
    url: String,
    store: StoreArgs,
}

impl Target {
    fn of(args: &ConsumeArgs, configs: &[&Config]) -> Result<Self, CommandError> {
        let url = shared(configs, "database", |config| database_url(args.database.as_deref(), Some(config)))?;
        let mut store = args.store.for_statements(configs);
        store.schema = shared(configs, "schema", |config| Ok(args.store.with_config(Some(config)).schema))?;
        Ok(Self { url: url.ok_or_else(|| missing_url("database"))?, store })
    }

    /// Returns `None` after a signal.
    async fn open(&self, program: &Program, purpose: Purpose) -> Result<Option<Database>, CommandError> {
        let open = async || Database::open_for(purpose, &self.url, &self.store, DatabaseLabel::ONLY).await;
        startup::retry(program, open).await
    }
}

async fn try_samples(args: &ConsumeArgs, files: &[ConsumerFile], samples: &Path) -> Result<u8, CommandError> {
    let [file] = files else {
        return Err(CommandError::Usage(
            "--try runs the samples of one consumer; pass one --config".to_owned(),
        ));
    };
    let ConsumerFile { config, mapping, posts, .. } = file;
    let verifies = args.sample.send && config.posting.as_ref().is_some_and(|posting| posting.verifies);
    match posts {
        None if args.sample.send => {
            return Err(CommandError::Usage("the config file has no `post`; omit --send".to_owned()));
        }
        Some(posts) if !verifies => {
            return posts.try_samples(None, config, mapping, (samples, &args.sample)).await;
        }
        _ => {}
    }
    let target = Target::of(args, &[config])?;
    stoppable(ON_INTERRUPT, async |stop| {
        let program = startup::begin(&args.service, false, stop).await?;
        let Some(database) = target.open(&program, Purpose::Check).await? else { return Ok(exit::OK) };
        let result = file.try_samples(&database, samples, &args.sample).await;
        database.close().await;
        result
    })
    .await
}

async fn print_checks(database: &Database, files: &[ConsumerFile]) -> Result<(), CommandError> {
    check_pool(database, files)?;
    for file in files {
        file.check_relay(database).map_err(|error| file.name_in(error))?;
        let checked = file.describe_check(database).await?;
        output::out(format!("{} is valid: {checked}", file.config.file));
    }
    Ok(())
}

async fn consume(
    program: &Program,
    database: &Database,
    store_args: &StoreArgs,
    brokers: &BrokerUrls,
    files: Vec<ConsumerFile>,
) -> Result<(), CommandError> {
    // Before the service starts, so that a wrong statement or database leaves nothing behind.
    check_pool(database, &files)?;
    for file in &files {
        let check = async || check(database, &file.config).await.map_err(|error| file.name_in(error));
        if startup::retry(program, check).await?.is_none() {
            return Ok(());
        }
    }
    if database.product() == "mysql"
        && let Some(call) = store_args.cause_of_xa()
    {
        output::err(format!(
            "using XA transactions, because the procedure called at {} could commit; if it cannot, pass \
             --mysql-transactions plain",
            call.at
        ));
    }
    with_store!(database, |store| serve::run(program, store, store_args, brokers, files).await)
}

/// Refuses a URL whose pool is so small that one file's slow statements would keep another's lanes waiting.
/// On SQLite, the lanes of all files take turns anyway.
fn check_pool(database: &Database, files: &[ConsumerFile]) -> Result<(), CommandError> {
    let available = with_store!(database, |store| store.max_sessions());
    let lanes: usize = files.iter().map(|file| file.config.total_lanes()).sum();
    if files.len() == 1 || database.product() == "sqlite" || lanes <= available {
        return Ok(());
    }
    let names: Vec<_> = files.iter().map(|file| file.config.file.as_str()).collect();
    Err(CommandError::Usage(format!(
        "{} have {lanes} lanes together, but the pool has connections for {available}; remove \
         connection_limit from the database's URL, raise it to {}, or lower `lanes`",
        names.join(" and "),
        lanes + 2
    )))
}
