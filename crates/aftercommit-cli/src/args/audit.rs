//! The arguments of `audit`.

use std::path::PathBuf;

use super::StoreArgs;
use super::url::SecretUrl;

const EXAMPLES: &str = "\
Examples:
  aftercommit audit --database postgres://app@localhost/shop
  aftercommit audit --config stock.toml --id evt-17 --json";

#[derive(Debug, clap::Args)]
#[command(after_help = EXAMPLES)]
pub(crate) struct AuditArgs {
    /// Take the database from this config file of `consume`
    #[arg(long, value_name = "FILE")]
    pub(crate) config: Option<PathBuf>,
    /// Database URL: `postgres://user:password@host:port/database`, `mysql://…` or `sqlite:FILE` [env: AFTERCOMMIT_DATABASE_URL]
    #[arg(long, value_name = "URL")]
    pub(crate) database: Option<SecretUrl>,
    /// Only the changes that named this message or event
    #[arg(long, value_name = "ID")]
    pub(crate) id: Option<String>,
    /// Maximum number of changes to list
    #[arg(long, value_name = "N", default_value_t = 100)]
    pub(crate) limit: usize,
    /// Print one JSON object, also on failure
    #[arg(long)]
    pub(crate) json: bool,
    #[command(flatten)]
    pub(crate) store: StoreArgs,
}
