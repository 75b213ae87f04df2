//! The arguments of `inbox`.

use std::time::Duration;

use aftercommit::core::ConsumerName;
use aftercommit::inbox::driver::admin::State;
use aftercommit_diagnostics::check_database_url;
use aftercommit_diagnostics::command::CommandError;
use clap::{Subcommand, ValueEnum};

use super::duration::parse_duration;
use super::{ConnectionArgs, StoreArgs, url};

const EXAMPLES: &str = "\
Examples:
  aftercommit inbox stats --database postgres://app@localhost/shop
  aftercommit inbox show --id evt-17 --database sqlite:stock.db
  aftercommit inbox prune --database sqlite:stock.db --older-than 7d --dry-run";
const LIST_EXAMPLES: &str = "\
Examples:
  aftercommit inbox list --database sqlite:stock.db --state unfinished
  aftercommit inbox list --database sqlite:stock.db --consumer billing --newer-than 1h --json";
const SHOW_EXAMPLES: &str = "\
Examples:
  aftercommit inbox show --id evt-17 --database sqlite:stock.db
  aftercommit inbox show --id evt-17 --database sqlite:stock.db --consumer billing --json";
const STATS_EXAMPLES: &str = "\
Examples:
  aftercommit inbox stats --database sqlite:stock.db
  aftercommit inbox stats --config stock.toml";
const PRUNE_EXAMPLES: &str = "\
Examples:
  aftercommit inbox prune --database sqlite:stock.db --older-than 7d --dry-run
  aftercommit inbox prune --database sqlite:stock.db --consumer billing --older-than 30d --archive

A pruned message is handled again if it is redelivered. Downtime and backlogs do not count toward a record's age: it is measured from
the time through which all sources are consumed or, if the consumer has never reported that, from its newest record.";
const FORGET_EXAMPLES: &str = "\
Examples:
  aftercommit inbox forget --database sqlite:stock.db --consumer billing --source refunds

It leaves the queue or group at the broker, and the stored messages. Use it if the broker is gone or the queue must stay, and
otherwise `aftercommit consumer retire`. If the source is consumed again later, duplicates in its backlog may be handled twice.";
const RECONCILE_EXAMPLES: &str = "\
Examples:
  aftercommit inbox reconcile --database postgres://shop@localhost/shop --keys \"SELECT id FROM orders WHERE created_at < now() - interval '1 hour'\" --with postgres://stock@localhost/stock --with-keys \"SELECT order_id FROM reservations UNION ALL SELECT order_id FROM rejections\"
  aftercommit inbox reconcile --database sqlite:shop.db --keys \"SELECT id FROM orders\" --with sqlite:stock.db --with-keys \"SELECT order_id FROM reservations\" --json

Keys are compared as text, byte by byte; cast them if the two sides format them differently. The databases sort them, so their
number is unlimited. UNION ALL preserves duplicates and UNION hides them. Messages in flight appear as temporary differences.";

#[derive(Debug, clap::Args)]
#[command(after_help = EXAMPLES)]
pub(crate) struct InboxArgs {
    #[command(subcommand)]
    pub(crate) command: InboxCommand,
}

#[derive(Debug, Subcommand)]
pub(crate) enum InboxCommand {
    #[command(flatten)]
    Records(RecordsCommand),
    /// Compare two services' databases by a business key, and report missing and duplicate keys
    #[command(after_help = RECONCILE_EXAMPLES)]
    Reconcile(ReconcileArgs),
}

/// The commands for one database.
#[derive(Debug, Subcommand)]
pub(crate) enum RecordsCommand {
    /// List messages, the most recent first
    #[command(after_help = LIST_EXAMPLES)]
    List(ListArgs),
    /// Show what happened to one message
    #[command(after_help = SHOW_EXAMPLES)]
    Show(ShowArgs),
    /// Count each consumer's messages, and show its retention and sources
    #[command(after_help = STATS_EXAMPLES)]
    Stats(RecordsArgs),
    /// Delete old records and stale attempt counters, in small batches
    #[command(after_help = PRUNE_EXAMPLES)]
    Prune(PruneArgs),
    /// Forget a source without its broker, so that it no longer prevents pruning or a change of broker
    #[command(after_help = FORGET_EXAMPLES, mut_arg("consumer", |arg| arg.required_unless_present("config").help("The consumer (default: the config file's)")))]
    Forget(ForgetArgs),
}

#[derive(Debug, clap::Args)]
pub(crate) struct ForgetArgs {
    #[command(flatten)]
    pub(crate) records: RecordsArgs,
    /// The queue or topic, as `inbox stats` lists it
    #[arg(long, value_name = "NAME")]
    pub(crate) source: String,
    /// Forget it even if an instance has reported on it recently
    #[arg(long)]
    pub(crate) force: bool,
}

impl RecordsCommand {
    pub(crate) const fn records(&self) -> &RecordsArgs {
        match self {
            Self::List(args) => &args.records,
            Self::Show(args) => &args.records,
            Self::Stats(args) => args,
            Self::Prune(args) => &args.records,
            Self::Forget(args) => &args.records,
        }
    }

    /// Returns the database's URL, and takes a missing consumer from the config file.
    pub(crate) fn resolve(&mut self) -> Result<String, CommandError> {
        let records = match self {
            Self::List(args) => &mut args.records,
            Self::Show(args) => &mut args.records,
            Self::Stats(args) => args,
            Self::Prune(args) => &mut args.records,
            Self::Forget(args) => &mut args.records,
        };
        let (url, config) = records.connection.resolve()?;
        records.store = records.store.with_config(config.as_ref());
        records.consumer = records.consumer.take().or(config.map(|config| config.first().consumer.clone()));
        Ok(url)
    }
}

#[derive(Debug, clap::Args)]
pub(crate) struct RecordsArgs {
    #[command(flatten)]
    pub(crate) connection: ConnectionArgs,
    #[command(flatten)]
    pub(crate) store: StoreArgs,
    /// Only this consumer (default: the config file's, else all)
    #[arg(long, value_name = "NAME", value_parser = |name: &str| ConsumerName::new(name))]
    consumer: Option<ConsumerName>,
    /// Print one JSON object, also on failure
    #[arg(long)]
    pub(crate) json: bool,
}

impl RecordsArgs {
    pub(crate) fn consumer(&self) -> Option<&str> {
        self.consumer.as_ref().map(ConsumerName::as_str)
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(crate) enum StateName {
    /// Handled; a redelivery is skipped
    Done,
    /// Its lease is live
    Processing,
    /// Attempted and not done; it awaits redelivery or was dead-lettered
    Unfinished,
    /// Handled, and pruned to the archive
    Archived,
}

impl From<StateName> for State {
    fn from(name: StateName) -> Self {
        match name {
            StateName::Done => Self::Done,
            StateName::Processing => Self::Processing,
            StateName::Unfinished => Self::Unfinished,
            StateName::Archived => Self::Archived,
        }
    }
}

#[derive(Debug, clap::Args)]
pub(crate) struct ListArgs {
    #[command(flatten)]
    pub(crate) records: RecordsArgs,
    /// Only messages in this state
    #[arg(long, value_enum)]
    pub(crate) state: Option<StateName>,
    /// Only messages handled or last attempted longer ago than this, such as 2h or 7d
    #[arg(long, value_name = "TIME", value_parser = parse_duration)]
    pub(crate) older_than: Option<Duration>,
    /// Only messages handled or last attempted within this time
    #[arg(long, value_name = "TIME", value_parser = parse_duration)]
    pub(crate) newer_than: Option<Duration>,
    /// Maximum number of messages to list
    #[arg(long, value_name = "N", default_value_t = 100)]
    pub(crate) limit: usize,
}

#[derive(Debug, clap::Args)]
pub(crate) struct ShowArgs {
    /// The message id
    #[arg(long, value_name = "ID", required_unless_present = "bare_id")]
    id: Option<String>,
    /// The released spelling of `--id`
    #[arg(value_name = "ID", hide = true, conflicts_with = "id")]
    bare_id: Option<String>,
    #[command(flatten)]
    pub(crate) records: RecordsArgs,
}

impl ShowArgs {
    pub(crate) fn id(&self) -> &str {
        self.id.as_deref().or(self.bare_id.as_deref()).unwrap_or_default()
    }
}

#[derive(Debug, clap::Args)]
pub(crate) struct PruneArgs {
    #[command(flatten)]
    pub(crate) records: RecordsArgs,
    /// Minimum age of the records to delete, such as 7d. A longer retention configured by the consumer takes precedence
    #[arg(long, value_name = "TIME", value_parser = parse_duration)]
    pub(crate) older_than: Duration,
    /// Move the records to the table `inbox_archive`. Implied for a consumer whose retention archives
    #[arg(long)]
    pub(crate) archive: bool,
    /// Count what would be deleted, and change nothing
    #[arg(long)]
    pub(crate) dry_run: bool,
    /// Measure the age from now and ignore the consumer's retention. Messages still at the broker may be handled twice
    #[arg(long)]
    pub(crate) force: bool,
}

#[derive(Debug, clap::Args)]
#[command(mut_arg("database", |arg| arg.help("The first database, usually the producing service's: `postgres://…`, `mysql://…` or `sqlite:FILE` [env: AFTERCOMMIT_DATABASE_URL]")))]
pub(crate) struct ReconcileArgs {
    #[command(flatten)]
    pub(crate) connection: ConnectionArgs,
    /// Read-only query for the first database's keys: one column, and one row for each occurrence
    #[arg(long, value_name = "SQL")]
    pub(crate) keys: String,
    /// The second database, usually the consuming service's [env: AFTERCOMMIT_WITH_URL]
    #[arg(long, value_name = "URL")]
    with: Option<url::SecretUrl>,
    /// Read-only query for the second database's keys
    #[arg(long, value_name = "SQL")]
    pub(crate) with_keys: String,
    #[command(flatten)]
    pub(crate) store: StoreArgs,
    /// Maximum number of keys to list for each kind of difference
    #[arg(long, value_name = "N", default_value_t = 20)]
    pub(crate) limit: usize,
    /// Print one JSON object, also on failure
    #[arg(long)]
    pub(crate) json: bool,
}

impl ReconcileArgs {
    /// Returns the two URLs, and takes the first database's schema from the config file.
    pub(crate) fn resolve(&mut self) -> Result<[String; 2], CommandError> {
        let (first, config) = self.connection.resolve()?;
        self.store = self.store.with_config(config.as_ref());
        let second = url::WITH.required(self.with.as_deref(), check_database_url)?;
        Ok([first, second])
    }

    pub(super) fn notes(&self) -> Vec<String> {
        self.connection.notes().into_iter().chain(url::WITH.note(self.with.as_deref())).collect()
    }
}
