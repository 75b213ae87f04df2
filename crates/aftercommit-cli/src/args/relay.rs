//! The command line of `relay`.

use std::time::Duration;

use aftercommit::outbox::{Order, Orders, OutboxStore, Relay};
use aftercommit::{RetryPolicy, Subscription};
use aftercommit_diagnostics::{check_broker_url, check_database_url};

use super::duration::parse_duration;
use super::url;
use crate::error::CliError;

const EXAMPLES: &str = "\
Examples:
  aftercommit relay --database postgres://aftercommit@127.0.0.1:25432/aftercommit --broker amqp://guest:guest@127.0.0.1:25472
  aftercommit relay --database sqlite:shop.db --broker kafka://127.0.0.1:25492 --order partition --order metrics=none
  aftercommit relay --database sqlite:shop.db --broker amqp://guest:guest@127.0.0.1:25472 \
    --consumer inventory-service --source inventory.orders --binding orders.events/order.created

Any number of them may run on one outbox. SIGTERM and Ctrl-C end it in order.";

#[derive(clap::Args)]
#[command(after_help = EXAMPLES)]
pub(crate) struct RelayArgs {
    /// Where the events go [env: AFTERCOMMIT_BROKER_URL]
    #[arg(long, value_name = "URL")]
    broker: Option<String>,
    /// Where the outbox is: `postgres://user:password@host:port/database` or `sqlite:FILE` [env: AFTERCOMMIT_DATABASE_URL]
    #[arg(long, value_name = "URL")]
    database: Option<String>,
    /// The schema of the outbox's table (PostgreSQL; default: from the `search_path`)
    #[arg(long, value_name = "NAME")]
    pub(crate) schema: Option<String>,
    /// A consumer that must get the events: while its queue or a binding is missing nothing is sent, since the broker's yes
    /// proves only that somebody has an event
    #[arg(long, value_name = "NAME", requires = "source")]
    consumer: Option<String>,
    /// The queue or topic that this consumer reads
    #[arg(long, value_name = "NAME", requires = "consumer")]
    source: Option<String>,
    /// What must be bound to it: exchange and routing key (can be said more than once)
    #[arg(long, value_name = "EXCHANGE/KEY", requires = "consumer")]
    binding: Vec<String>,
    /// In which order the events of an aggregate leave: `strict`, `partition` or `none`; with a name for one exchange or topic
    /// (can be said more than once; `strict` if nothing is said)
    #[arg(long, value_name = "[NAME=]ORDER")]
    order: Vec<String>,
    /// How often an event may be refused before it has failed
    #[arg(long, value_name = "N", default_value_t = 20)]
    attempts: u32,
    /// How long published events are kept, such as 12h or 30d
    #[arg(long, value_name = "TIME", default_value = "7d", value_parser = parse_duration)]
    keep_published: Duration,
}

impl RelayArgs {
    /// The relay with what was said of it.
    pub(crate) fn configure<S: OutboxStore>(&self, relay: Relay<S>) -> Result<Relay<S>, CliError> {
        let orders = self.order.iter().map(|text| match text.rsplit_once('=') {
            Some((name, order)) => Ok((Some(name), parse_order(order)?)),
            None => Ok((None, parse_order(text)?)),
        });
        let orders = orders.collect::<Result<Vec<_>, CliError>>()?;
        let default = orders.iter().rev().find(|(name, _)| name.is_none()).map(|(_, order)| *order);
        let all = Orders::all(default.unwrap_or_default());
        let orders = orders.into_iter().filter_map(|(name, order)| Some((name?, order)));
        let orders = orders.fold(all, |orders, (name, order)| orders.with(name, order));
        Ok(relay.order(orders).attempts(self.attempts).keep_published(Some(self.keep_published)))
    }

    /// The consumer that must get the events, if somebody named one.
    pub(crate) fn subscription(&self) -> Result<Option<Subscription>, CliError> {
        let (Some(consumer), Some(source)) = (&self.consumer, &self.source) else { return Ok(None) };
        let usage = |error: String| CliError::Usage(error);
        // Its delays are its own affair, and so are the places where messages wait for them.
        let retry = RetryPolicy::new([]).map_err(|error| usage(error.to_string()))?;
        let mut subscription =
            Subscription::new(consumer, source).map_err(|error| usage(error.to_string()))?.with_retry(retry);
        for binding in &self.binding {
            let (from, key) = binding.split_once('/').ok_or_else(|| {
                usage(format!("--binding {binding} has no routing key: write EXCHANGE/KEY, such as orders.events/order.created"))
            })?;
            subscription = subscription.with_binding(from, key);
        }
        Ok(Some(subscription))
    }

    /// The broker's URL, if a look at it finds nothing.
    pub(crate) fn broker(&self) -> Result<String, CliError> {
        url::BROKER.required(self.broker.as_deref(), "which broker?", check_broker_url)
    }

    /// The database's URL, if a look at it finds nothing.
    pub(crate) fn database(&self) -> Result<String, CliError> {
        url::DATABASE.required(self.database.as_deref(), "which database?", check_database_url)
    }

    pub(super) fn notes(&self) -> Vec<String> {
        let broker = url::BROKER.note(self.broker.as_deref());
        broker.into_iter().chain(url::DATABASE.note(self.database.as_deref())).collect()
    }
}

fn parse_order(text: &str) -> Result<Order, CliError> {
    match text {
        "strict" => Ok(Order::Strict),
        "partition" => Ok(Order::Partition),
        "none" => Ok(Order::None),
        _ => Err(CliError::Usage(format!("--order {text:?} is none: write strict, partition or none"))),
    }
}

impl std::fmt::Debug for RelayArgs {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        // Not the URLs: they may have passwords in them.
        f.debug_struct("RelayArgs").field("schema", &self.schema).finish_non_exhaustive()
    }
}
