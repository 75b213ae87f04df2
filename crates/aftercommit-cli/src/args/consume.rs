//! The arguments of `consume`.

use std::path::PathBuf;

use super::url::SecretUrl;
use super::{ServiceArgs, StoreArgs};

const EXAMPLES: &str = r#"Examples:
  aftercommit consume --config stock.toml --check
  aftercommit consume --config stock.toml --listen 127.0.0.1:9464 --log-format json --wait 2m

A config file:
consumer = "inventory"
broker = "amqp://shop:${RABBITMQ_PASSWORD}@localhost"
source = "orders"
database = "sqlite:stock.db"
id = "/orderId"
failures = "database"
retry = ["30s", "5m", "30m"]
retention = "7d"

[on."order.created"]
sql = "UPDATE stock SET n = n - :qty WHERE sku = :sku"
params = { sku.text = "/sku", qty.integer = "/qty" }

A parameter is text, integer, decimal, boolean, json or bytes. It comes from a JSON pointer, "header:NAME", "body", "id",
"type" or "key". SIGTERM and Ctrl-C shut the consumer down gracefully."#;

#[derive(Debug, clap::Args)]
#[command(after_help = EXAMPLES)]
pub(crate) struct ConsumeArgs {
    /// The TOML file that describes the consumer
    #[arg(long, value_name = "FILE")]
    pub(crate) config: PathBuf,
    /// Read the file, prepare every statement in the database, and exit. Changes nothing
    #[arg(long)]
    pub(crate) check: bool,
    /// Broker URL (default: the file's `broker`, else AFTERCOMMIT_BROKER_URL)
    #[arg(long, value_name = "URL")]
    pub(crate) broker: Option<SecretUrl>,
    /// Database URL (default: the file's `database`, else AFTERCOMMIT_DATABASE_URL)
    #[arg(long, value_name = "URL")]
    pub(crate) database: Option<SecretUrl>,
    #[command(flatten)]
    pub(crate) service: ServiceArgs,
    #[command(flatten)]
    pub(crate) store: StoreArgs,
}
