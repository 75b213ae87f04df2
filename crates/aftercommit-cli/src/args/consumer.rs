//! The arguments of `consumer`.

use std::time::Duration;

use aftercommit::core::ConsumerName;
use clap::Subcommand;

use super::duration::parse_duration;
use super::url::SecretUrl;
use super::{ConnectionArgs, StoreArgs};

const EXAMPLES: &str = "\
Examples:
  aftercommit consumer list --database postgres://app@localhost/shop
  aftercommit consumer pause --database sqlite:stock.db --consumer billing --reason \"schema change\" --wait 2m
  aftercommit consumer resume --config stock.toml";

const REBUILD_EXAMPLES: &str = "\
Examples:
  aftercommit consumer rebuild --config stock.toml --table stock_totals
  aftercommit consumer rebuild --database sqlite:shop.db --broker kafka://localhost:9092 --consumer totals --table order_totals

It is refused, and deletes nothing, unless every source still has its first message. Instances may be running.
The outbox ignores the events of messages that were handled before. A trigger that would append them again needs --allow-triggers.
Any other effect is repeated, such as a Rust handler's own INSERT into the outbox.";

const RETIRE_EXAMPLES: &str = "\
Examples:
  aftercommit consumer retire --config stock.toml --dry-run
  aftercommit consumer retire --config stock.toml --source refunds
  aftercommit consumer retire --database sqlite:shop.db --broker kafka://localhost:9092 --consumer billing --discard

It first shows what would be lost, and is refused while the source is being read. Inbox records stay. If it is interrupted, run it again.";

#[derive(Debug, clap::Args)]
#[command(after_help = EXAMPLES)]
pub(crate) struct ConsumerArgs {
    #[command(subcommand)]
    pub(crate) command: ConsumerCommand,
}

#[derive(Debug, Subcommand)]
pub(crate) enum ConsumerCommand {
    /// Show each instance's state, lag and last error, and the reasons for pauses
    #[command(after_help = EXAMPLES)]
    List(TargetArgs),
    /// Pause all instances of a consumer, including those that start later
    #[command(after_help = EXAMPLES)]
    Pause(PauseArgs),
    /// End a consumer's pause
    #[command(after_help = EXAMPLES)]
    Resume(TargetArgs),
    /// Empty a projection's tables, and have its consumer handle all messages again without appending their events again
    #[command(after_help = REBUILD_EXAMPLES)]
    Rebuild(RebuildArgs),
    /// Remove a consumer or one of its sources: the queue or group at the broker, and the records and stored messages in the database
    #[command(after_help = RETIRE_EXAMPLES)]
    Retire(RetireArgs),
}

impl ConsumerCommand {
    pub(crate) const fn target(&self) -> &TargetArgs {
        match self {
            Self::List(target)
            | Self::Resume(target)
            | Self::Pause(PauseArgs { target, .. })
            | Self::Rebuild(RebuildArgs { target, .. })
            | Self::Retire(RetireArgs { target, .. }) => target,
        }
    }
}

#[derive(Debug, clap::Args)]
pub(crate) struct TargetArgs {
    #[command(flatten)]
    pub(crate) connection: ConnectionArgs,
    #[command(flatten)]
    pub(crate) store: StoreArgs,
    /// The consumer (default: the config file's, else for `list` all)
    #[arg(long, value_name = "NAME", value_parser = |name: &str| ConsumerName::new(name))]
    pub(crate) consumer: Option<ConsumerName>,
    /// Print one JSON object, also on failure
    #[arg(long)]
    pub(crate) json: bool,
}

#[derive(Debug, clap::Args)]
pub(crate) struct PauseArgs {
    #[command(flatten)]
    pub(crate) target: TargetArgs,
    /// Why it is paused, for `list` and the instances' logs
    #[arg(long, value_name = "TEXT")]
    pub(crate) reason: Option<String>,
    /// Wait up to this long, such as 2m, until every responsive instance has finished its messages in flight
    #[arg(long, value_name = "DURATION", value_parser = parse_duration)]
    pub(crate) wait: Option<Duration>,
    /// Accept a name that the database does not know, as before a first deploy
    #[arg(long)]
    pub(crate) force: bool,
}

#[derive(Debug, clap::Args)]
pub(crate) struct RebuildArgs {
    #[command(flatten)]
    pub(crate) target: TargetArgs,
    /// Broker URL (default: the config file's `broker`, else AFTERCOMMIT_BROKER_URL)
    #[arg(long, value_name = "URL")]
    pub(crate) broker: Option<SecretUrl>,
    /// A table to empty, as `table` or `schema.table`. Name every table that the handler writes, referencing tables first (repeatable)
    #[arg(long, value_name = "NAME", required = true, value_parser = clap::builder::NonEmptyStringValueParser::new())]
    pub(crate) table: Vec<String>,
    /// How long to wait for the instances to pause
    #[arg(long, value_name = "DURATION", default_value = "2m", value_parser = parse_duration)]
    pub(crate) wait: Duration,
    /// Rebuild although a trigger would append events again, or the database does not show whether one would
    #[arg(long)]
    pub(crate) allow_triggers: bool,
}

#[derive(Debug, clap::Args)]
pub(crate) struct RetireArgs {
    #[command(flatten)]
    pub(crate) target: TargetArgs,
    /// Broker URL (default: the config file's `broker`, else AFTERCOMMIT_BROKER_URL)
    #[arg(long, value_name = "URL")]
    pub(crate) broker: Option<SecretUrl>,
    /// One topic or queue of the consumer (default: all that the database records)
    #[arg(long, value_name = "NAME", value_parser = clap::builder::NonEmptyStringValueParser::new())]
    pub(crate) source: Option<String>,
    /// Retire it although messages would be lost, or the broker does not show whether any would
    #[arg(long)]
    pub(crate) discard: bool,
    /// Show what would be removed and lost, and change nothing
    #[arg(long)]
    pub(crate) dry_run: bool,
}
