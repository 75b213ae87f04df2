//! The arguments of `inbox`.

use std::time::Duration;

use aftercommit::core::ConsumerName;
use aftercommit::inbox::admin::State;
use aftercommit_diagnostics::check_database_url;
use clap::{Subcommand, ValueEnum};

use super::duration::parse_duration;
use super::url;
use crate::error::CliError;

const EXAMPLES: &str = "\
Examples:
  aftercommit inbox stats --database postgres://aftercommit@127.0.0.1:25432/aftercommit
  aftercommit inbox show evt-17 --database sqlite:stock.db
  aftercommit inbox prune --database sqlite:stock.db --older-than 7d --dry-run";
const LIST_EXAMPLES: &str = "\
Examples:
  aftercommit inbox list --database sqlite:stock.db --state unfinished
  aftercommit inbox list --database sqlite:stock.db --consumer billing --newer-than 1h --json";
const SHOW_EXAMPLES: &str = "\
Examples:
  aftercommit inbox show evt-17 --database sqlite:stock.db
  aftercommit inbox show evt-17 --database sqlite:stock.db --consumer billing --json";
const STATS_EXAMPLES: &str = "\
Examples:
  aftercommit inbox stats --database sqlite:stock.db";
const PRUNE_EXAMPLES: &str = "\
Examples:
  aftercommit inbox prune --database sqlite:stock.db --older-than 7d --dry-run
  aftercommit inbox prune --database sqlite:stock.db --consumer billing --older-than 30d --archive

A pruned message is handled again if it is redelivered. Downtime does not count toward a record's age: it is measured from when the
consumer last caught up with its broker or, without a configured retention, from its newest record.";
const RECONCILE_EXAMPLES: &str = "\
Examples:
  aftercommit inbox reconcile --database postgres://shop@127.0.0.1:25432/shop --keys \"SELECT id FROM orders WHERE created_at < now() - interval '1 hour'\" --with postgres://stock@127.0.0.1:25432/stock --with-keys \"SELECT order_id FROM reservations UNION ALL SELECT order_id FROM rejections\"
  aftercommit inbox reconcile --database sqlite:shop.db --keys \"SELECT id FROM orders\" --with sqlite:stock.db --with-keys \"SELECT order_id FROM reservations\" --json

Keys are compared as text, byte by byte: cast them where the two sides write them differently. The databases sort them, so there may be
any number. UNION ALL keeps what is there twice, UNION hides it. What is on its way is a difference too, and is gone a moment later.";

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
    /// Compare two services' databases by a business key: what has one of them and not the other, and what is there twice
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
    /// Count each consumer's messages, and show its retention
    #[command(after_help = STATS_EXAMPLES)]
    Stats(RecordsArgs),
    /// Delete old records and stale attempt counters, in small batches
    #[command(after_help = PRUNE_EXAMPLES)]
    Prune(PruneArgs),
}

impl RecordsCommand {
    pub(crate) const fn records(&self) -> &RecordsArgs {
        match self {
            Self::List(args) => &args.records,
            Self::Show(args) => &args.records,
            Self::Stats(args) => args,
            Self::Prune(args) => &args.records,
        }
    }
}

#[derive(clap::Args)]
pub(crate) struct RecordsArgs {
    /// The consumer's database: `postgres://user:password@host:port/database` or `sqlite:FILE` [env: AFTERCOMMIT_DATABASE_URL]
    #[arg(long, value_name = "URL")]
    database: Option<String>,
    /// The schema of the inbox (PostgreSQL; default: from the `search_path`)
    #[arg(long, value_name = "NAME")]
    pub(crate) schema: Option<String>,
    /// Only this consumer (default: all)
    #[arg(long, value_name = "NAME", value_parser = |name: &str| ConsumerName::new(name))]
    consumer: Option<ConsumerName>,
    /// Print one JSON object, also on failure
    #[arg(long)]
    pub(crate) json: bool,
}

impl RecordsArgs {
    pub(crate) fn database(&self) -> Result<String, CliError> {
        url::DATABASE.required(self.database.as_deref(), "which database?", check_database_url)
    }

    pub(crate) fn consumer(&self) -> Option<&str> {
        self.consumer.as_ref().map(ConsumerName::as_str)
    }

    pub(super) fn notes(&self) -> Vec<String> {
        url::DATABASE.note(self.database.as_deref()).into_iter().collect()
    }
}

impl std::fmt::Debug for RecordsArgs {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        // The URL may contain a password.
        f.debug_struct("RecordsArgs").field("consumer", &self.consumer).finish_non_exhaustive()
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
    /// Only messages handled or last attempted before this time ago, such as 2h or 7d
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
    pub(crate) id: String,
    #[command(flatten)]
    pub(crate) records: RecordsArgs,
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

#[derive(clap::Args)]
pub(crate) struct ReconcileArgs {
    /// The first database, usually the producing service's: `postgres://user:password@host:port/database` or `sqlite:FILE`
    /// [env: AFTERCOMMIT_DATABASE_URL]
    #[arg(long, value_name = "URL")]
    database: Option<String>,
    /// A query for its keys: one column, one row for each time that something happened. It can only read
    #[arg(long, value_name = "SQL")]
    pub(crate) keys: String,
    /// The second database, usually the consuming service's [env: AFTERCOMMIT_WITH_URL]
    #[arg(long, value_name = "URL")]
    with: Option<String>,
    /// A query for its keys
    #[arg(long, value_name = "SQL")]
    pub(crate) with_keys: String,
    /// The schema of the first one's outbox, which is asked for what has not left (PostgreSQL; default: from the `search_path`)
    #[arg(long, value_name = "NAME")]
    pub(crate) schema: Option<String>,
    /// The most keys of each kind to name
    #[arg(long, value_name = "N", default_value_t = 20)]
    pub(crate) limit: usize,
    /// Print one JSON object, also when it fails
    #[arg(long)]
    pub(crate) json: bool,
}

impl ReconcileArgs {
    /// The URLs of both, if a look at them finds nothing.
    pub(crate) fn databases(&self) -> Result<[String; 2], CliError> {
        let first =
            url::DATABASE.required(self.database.as_deref(), "which database?", check_database_url)?;
        let second = url::WITH.required(self.with.as_deref(), "with which database?", check_database_url)?;
        Ok([first, second])
    }

    pub(super) fn notes(&self) -> Vec<String> {
        let first = url::DATABASE.note(self.database.as_deref());
        first.into_iter().chain(url::WITH.note(self.with.as_deref())).collect()
    }
}

impl std::fmt::Debug for ReconcileArgs {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        // Not the URLs: they may have passwords in them.
        f.debug_struct("ReconcileArgs").field("keys", &self.keys).finish_non_exhaustive()
    }
}
