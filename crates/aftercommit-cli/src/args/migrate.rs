//! The arguments of `migrate`.

use std::path::PathBuf;

use super::url::SecretUrl;
use super::{ConnectionArgs, StoreArgs};

const EXAMPLES: &str = "\
Examples:
  aftercommit migrate --database postgres://app@localhost/shop --schema inventory
  aftercommit migrate --database mysql://app@localhost/shop
  aftercommit migrate --database sqlite:inventory.db
  aftercommit migrate --config shipping.toml --config billing.toml
  aftercommit migrate --broker postgres://app@localhost/shop
  aftercommit migrate --print postgres > migrations/0002_aftercommit.sql

With config files, it also declares their queues, topics and subscriptions, so that a consumer which starts later misses no event.";

#[derive(Debug, clap::Args)]
#[command(after_help = EXAMPLES)]
pub(crate) struct MigrateArgs {
    /// A config file of `consume`, which supplies the URLs, the schema and what to declare. Repeat it for the consumers of one
    /// database and broker
    #[arg(long, value_name = "FILE")]
    pub(crate) config: Vec<PathBuf>,
    /// Database URL: `postgres://user:password@host:port/database`, `mysql://…` or `sqlite:FILE` [env: AFTERCOMMIT_DATABASE_URL]
    #[arg(long, value_name = "URL")]
    pub(crate) database: Option<SecretUrl>,
    /// Broker URL. One in PostgreSQL gets its tables too (default: the config file's `broker`, else AFTERCOMMIT_BROKER_URL)
    #[arg(long, value_name = "URL")]
    pub(crate) broker: Option<SecretUrl>,
    /// Print this kind of database's SQL for `sqlx migrate` or Flyway, without connecting. `mysql` is also for MariaDB, and `pgqueue`
    /// is the broker in PostgreSQL
    #[arg(long, value_name = "KIND", value_parser = ["postgres", "mysql", "sqlite", "pgqueue"], conflicts_with_all = ["broker", "database", "config"])]
    pub(crate) print: Option<String>,
    #[command(flatten)]
    pub(crate) store: StoreArgs,
}

impl MigrateArgs {
    /// The database and the first config file, as the other commands have them.
    pub(crate) fn connection(&self) -> ConnectionArgs {
        ConnectionArgs { config: self.config.first().cloned(), database: self.database.clone() }
    }
}
