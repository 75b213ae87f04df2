//! The arguments of `init`.

use std::path::PathBuf;

use super::ConnectionArgs;
use super::url::SecretUrl;

const EXAMPLES: &str = "\
Examples:
  aftercommit init --sample order.json --table orders --database sqlite:shop.db --output orders.toml
  aftercommit init --sample change.json --table sales.products --broker kafka://localhost:9092 --topic shop.public.products

Change events give a config that mirrors the table, with no SQL: Debezium's envelope, rows with Kafka Connect's schema, and
rows with __deleted or __op. Other messages give an INSERT whose columns are matched with the sample's fields by name.
Check the result with `aftercommit consume --config FILE --try SAMPLE`. A URL that contains a password is not written to the file.";

#[derive(Debug, clap::Args)]
#[command(after_help = EXAMPLES)]
#[command(mut_arg("config", |arg| arg.help("An existing config file whose URLs and schema are copied; --output names the new one")))]
pub(crate) struct InitArgs {
    /// A file with a message's JSON body, or with one on each line
    #[arg(long, value_name = "FILE")]
    pub(crate) sample: PathBuf,
    /// The existing table that the messages are written to
    #[arg(long, value_name = "NAME")]
    pub(crate) table: String,
    /// Mirror the table, although the sample is a flattened row with nothing that marks it as a change event
    #[arg(long)]
    pub(crate) mirror: bool,
    #[command(flatten)]
    pub(crate) connection: ConnectionArgs,
    /// Broker URL to write to the file. The broker is not contacted
    #[arg(long, value_name = "URL")]
    pub(crate) broker: Option<SecretUrl>,
    /// The topic (default: the table's name)
    #[arg(long, value_name = "NAME")]
    pub(crate) topic: Option<String>,
    /// An existing queue to read instead of a topic
    #[arg(long, value_name = "NAME", conflicts_with = "topic")]
    pub(crate) source: Option<String>,
    /// The consumer's name (default: the table's name)
    #[arg(long, value_name = "NAME")]
    pub(crate) consumer: Option<String>,
    /// The file to create (default: standard output)
    #[arg(long, value_name = "FILE")]
    pub(crate) output: Option<PathBuf>,
    /// That of the existing config file, with its variables.
    #[arg(skip)]
    pub(crate) schema: Option<String>,
}
