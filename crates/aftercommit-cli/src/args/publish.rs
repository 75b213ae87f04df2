//! The arguments of `publish`.

use std::path::PathBuf;

use aftercommit_mapping::json::Pointer;

use super::url::SecretUrl;

const EXAMPLES: &str = "\
Examples:
  aftercommit publish orders.jsonl --config stock.toml --type order.created
  aftercommit publish changes.jsonl --config mirror.toml
  aftercommit publish orders.jsonl --broker kafka://localhost:9092 --to orders --id /orderId --type /type --key /sku
  aftercommit publish --broker amqp://localhost --exchange orders.events --to order.created --random-ids

Each line is the body of one message. A file is checked completely before anything is sent; standard input is sent as it
arrives, up to the first invalid line.

For a mirror, each line is a change event and needs no id. It may start with the message's key and a tab, and a body of null is
a tombstone. On a topic with several partitions, only the keys keep a row's changes in order.";

#[derive(Debug, clap::Args)]
#[command(after_help = EXAMPLES)]
pub(crate) struct PublishArgs {
    /// A JSON Lines file (default: standard input, also written `-`)
    pub(crate) file: Option<PathBuf>,
    /// A config file of `consume`, which supplies the broker, the destination and the id. Its queue or topic is created if missing
    #[arg(long, value_name = "FILE")]
    pub(crate) config: Option<PathBuf>,
    /// Broker URL (default: the config file's `broker`, else AFTERCOMMIT_BROKER_URL)
    #[arg(long, value_name = "URL")]
    pub(crate) broker: Option<SecretUrl>,
    /// The queue or topic, or one of the config file's `topics`; with --exchange, the routing key
    #[arg(long, value_name = "NAME", required_unless_present = "config")]
    pub(crate) to: Option<String>,
    /// The exchange, on RabbitMQ, PostgreSQL or a queue file
    #[arg(long, value_name = "NAME", requires = "to")]
    pub(crate) exchange: Option<String>,
    /// The field that identifies a message, as a JSON pointer such as /orderId. Consumers skip an id that they have seen
    #[arg(long, value_name = "POINTER", value_parser = Pointer::parse)]
    pub(crate) id: Option<Pointer>,
    /// Give each line a new id. Consumers then apply a line as often as it is published
    #[arg(long, conflicts_with = "id")]
    pub(crate) random_ids: bool,
    /// The event type, such as order.created, or a JSON pointer to it
    #[arg(long = "type", value_name = "NAME|POINTER")]
    pub(crate) event_type: Option<String>,
    /// The field that is the ordering key, as a JSON pointer
    #[arg(long, value_name = "POINTER", value_parser = Pointer::parse)]
    pub(crate) key: Option<Pointer>,
    /// A header for every message (repeatable)
    #[arg(long, value_name = "NAME=VALUE", value_parser = parse_header)]
    pub(crate) header: Vec<(String, String)>,
    /// Print the result as JSON
    #[arg(long)]
    pub(crate) json: bool,
}

pub(super) fn parse_header(text: &str) -> Result<(String, String), &'static str> {
    let (name, value) =
        text.split_once('=').filter(|(name, _)| !name.is_empty()).ok_or("expected NAME=VALUE")?;
    Ok((name.to_owned(), value.to_owned()))
}
