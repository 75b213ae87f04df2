//! The arguments of `erase`.

use super::DatabaseArgs;
use super::url::SecretUrl;

const EXAMPLES: &str = "\
Examples:
  aftercommit erase --database postgres://app@localhost/shop --key customer-7 --dry-run
  aftercommit erase --config stock.toml --key customer-7

It deletes whole messages, with their bodies, headers and error texts. Inbox records stay, so nothing is handled twice.
It exits with 1, and deletes nothing, if a message has not been handled.";

#[derive(Debug, clap::Args)]
#[command(after_help = EXAMPLES)]
pub(crate) struct EraseArgs {
    /// Erase the messages that have this as their key or as their aggregate id, in every topic
    #[arg(long, visible_alias = "aggregate", value_name = "TEXT", value_parser = clap::builder::NonEmptyStringValueParser::new())]
    pub(crate) key: String,
    /// Also delete the unhandled messages, which are then never handled: scheduled, unpublished, queued and waiting ones, and dead letters
    #[arg(long)]
    pub(crate) force: bool,
    /// Show what would be deleted, and change nothing
    #[arg(long)]
    pub(crate) dry_run: bool,
    /// Broker URL, whose queues are searched if it is PostgreSQL or a queue file (default: the config file's `broker`, else AFTERCOMMIT_BROKER_URL, else a PostgreSQL database's own queues)
    #[arg(long, value_name = "URL")]
    pub(crate) broker: Option<SecretUrl>,
    #[command(flatten)]
    pub(crate) target: DatabaseArgs,
}
