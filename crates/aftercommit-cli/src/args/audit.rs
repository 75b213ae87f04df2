//! The arguments of `audit`.

use super::{ConnectionArgs, StoreArgs};

const EXAMPLES: &str = "\
Examples:
  aftercommit audit --database postgres://app@localhost/shop
  aftercommit audit --config stock.toml --id evt-17 --json
  aftercommit audit --config stock.toml --change 12";

#[derive(Debug, clap::Args)]
#[command(after_help = EXAMPLES)]
pub(crate) struct AuditArgs {
    #[command(flatten)]
    pub(crate) connection: ConnectionArgs,
    /// Only the changes that named, discarded or cancelled this message or event
    #[arg(long, value_name = "ID")]
    pub(crate) id: Option<String>,
    /// Instead, list the messages or events that the change with this number discarded or cancelled
    #[arg(long, value_name = "NUMBER", conflicts_with = "id")]
    pub(crate) change: Option<i64>,
    /// With --change: continue after the page that printed this value
    #[arg(long, value_name = "CURSOR", requires = "change")]
    pub(crate) after: Option<u64>,
    /// Maximum number of changes or messages to list
    #[arg(long, value_name = "N", default_value_t = 100)]
    pub(crate) limit: usize,
    /// Print one JSON object, also on failure
    #[arg(long)]
    pub(crate) json: bool,
    #[command(flatten)]
    pub(crate) store: StoreArgs,
}
