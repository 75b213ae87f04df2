//! The arguments of `consume`.

use std::path::PathBuf;

use aftercommit_mapping::json::Pointer;

use super::publish::parse_header;
use super::url::SecretUrl;
use super::{ServiceArgs, StoreArgs};

const EXAMPLES: &str = r#"Examples:
  aftercommit consume --config stock.toml --check
  aftercommit consume --config stock.toml --try orders.jsonl --type order.created
  aftercommit consume --config stock.toml --listen 127.0.0.1:9464 --log-format json --wait 2m
  aftercommit consume --config stock.toml --config billing.toml

A config file, which `aftercommit init` can write:
consumer = "inventory"
broker = "amqp://shop:${RABBITMQ_PASSWORD}@localhost"
topics = "orders"
database = "sqlite:stock.db"
id = "/orderId"
key = "/sku"
retry = ["30s", "5m", "30m"]

[on."order.created"]
sql = "UPDATE stock SET n = n - :qty WHERE sku = :sku"
params = { sku.text = "/sku", qty.integer = "/qty" }

In place of `sql`, post = "http://localhost:3000/orders" sends each message to an application in any language.

A parameter is text, integer, decimal, boolean, json, bytes, base64, epoch_seconds, epoch_millis, epoch_micros, epoch_nanos,
epoch_days, rfc3339, time_millis, time_micros or connect_decimal. It comes from a JSON pointer, "header:NAME", "key",
"key:/POINTER", "routing_key", "topic", "body", "id" or "type". SIGTERM and Ctrl-C shut the consumer down gracefully."#;

#[derive(Debug, clap::Args)]
#[command(after_help = EXAMPLES)]
pub(crate) struct ConsumeArgs {
    /// The TOML file that describes a consumer. Repeat it to run several, which share the database, the broker and the relay
    #[arg(long, value_name = "FILE", required = true)]
    pub(crate) config: Vec<PathBuf>,
    /// Read the files, prepare every statement in the database, connect to every endpoint, and exit. Changes nothing
    #[arg(long)]
    pub(crate) check: bool,
    /// Run the JSON messages of this file in a transaction that is rolled back, print their values and affected rows, and exit.
    /// With `post`, print their requests without sending them
    #[arg(long = "try", id = "try", value_name = "FILE", conflicts_with = "check")]
    pub(crate) samples: Option<PathBuf>,
    /// Broker URL (default: the file's `broker`, else AFTERCOMMIT_BROKER_URL)
    #[arg(long, value_name = "URL")]
    pub(crate) broker: Option<SecretUrl>,
    /// URL of the PostgreSQL broker to drain and leave first (default: the file's `previous_broker`, else AFTERCOMMIT_PREVIOUS_BROKER_URL)
    #[arg(long, value_name = "URL")]
    pub(crate) previous_broker: Option<SecretUrl>,
    /// Database URL (default: the file's `database`, else AFTERCOMMIT_DATABASE_URL)
    #[arg(long, value_name = "URL")]
    pub(crate) database: Option<SecretUrl>,
    /// Schema Registry URL, for Avro (default: the file's `schema_registry`)
    #[arg(long, value_name = "URL")]
    pub(crate) schema_registry: Option<SecretUrl>,
    #[command(flatten)]
    pub(crate) sample: SampleArgs,
    #[command(flatten)]
    pub(crate) service: ServiceArgs,
    #[command(flatten)]
    pub(crate) store: StoreArgs,
}

const HEADING: &str = "Options of --try";

/// What a broker would deliver beside each sample's body.
#[derive(Debug, clap::Args)]
pub(crate) struct SampleArgs {
    /// The samples' event type, unless the config file sets `type`
    #[arg(long = "type", value_name = "NAME", requires = "try", help_heading = HEADING)]
    pub(crate) event_type: Option<String>,
    /// The field that is a sample's key. A line can also start with its key and a tab
    #[arg(long, value_name = "POINTER", value_parser = Pointer::parse, requires = "try", help_heading = HEADING)]
    pub(crate) key: Option<Pointer>,
    /// A header of every sample (repeatable)
    #[arg(long, value_name = "NAME=VALUE", value_parser = parse_header, requires = "try", help_heading = HEADING)]
    pub(crate) header: Vec<(String, String)>,
    /// With `post`: send the requests under new ids, and verify their commits. What the application does is not rolled back
    #[arg(long, requires = "try", help_heading = HEADING)]
    pub(crate) send: bool,
    /// The samples' routing key
    #[arg(long, value_name = "KEY", requires = "try", help_heading = HEADING)]
    pub(crate) routing_key: Option<String>,
    /// The samples' topic or exchange (default: the file's first topic)
    #[arg(long, value_name = "NAME", requires = "try", help_heading = HEADING)]
    pub(crate) topic: Option<String>,
}
