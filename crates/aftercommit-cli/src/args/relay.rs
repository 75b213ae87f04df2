//! The arguments of `relay`.

mod consumers;
mod tuning;

use std::time::Duration;

use aftercommit::outbox::{Order, Orders, OutboxStore, Relay};
use aftercommit_diagnostics::command::CommandError;

use self::consumers::Consumers;
use self::tuning::Tuning;
use super::duration::parse_duration;
use super::{ConnectionArgs, ServiceArgs, StoreArgs, url};
use crate::config::{broker_url, missing_url, previous_broker_url, required_database_url};

const EXAMPLES: &str = "\
Examples:
  aftercommit relay --config stock.toml
  aftercommit relay --database postgres://app@localhost/shop --broker amqp://guest:guest@localhost:5672
  aftercommit relay --database sqlite:shop.db --broker kafka://localhost:9092 --order partition --order metrics=none
  aftercommit relay --database sqlite:shop.db --broker amqp://guest:guest@localhost:5672 --allow-unroutable-type order.noted
  aftercommit relay --database sqlite:shop.db --broker 'amqp://guest:guest@localhost:5672?management=http://localhost:15672' \
    --consumer inventory-service --source inventory.orders --binding orders.events/order.created --failures database \
    --consumer shipping --source shipping --binding orders.events/order.paid --failures database

A relay creates no queue; it waits until each required consumer has declared its own. --config supplies only the URLs.
Any number of relays may run on one outbox; those on different brokers need different destinations.
SIGTERM and Ctrl-C shut the relay down gracefully.";

#[derive(Debug, clap::Args)]
#[command(after_help = EXAMPLES)]
pub(crate) struct RelayArgs {
    /// URL of the broker to publish to [env: AFTERCOMMIT_BROKER_URL]
    #[arg(long, value_name = "URL")]
    broker: Option<url::SecretUrl>,
    /// URL of the PostgreSQL broker that was used before. The relay waits until that is closed [env: AFTERCOMMIT_PREVIOUS_BROKER_URL]
    #[arg(long, value_name = "URL")]
    previous_broker: Option<url::SecretUrl>,
    #[command(flatten)]
    pub(crate) connection: ConnectionArgs,
    #[command(flatten)]
    pub(crate) store: StoreArgs,
    /// Publish order within an aggregate: `strict` (default), `partition` or `none`. Except with `none`, events without a
    /// `sequence` are published in insertion order while no publish fails. NAME limits the setting to one exchange or topic
    /// (repeatable)
    #[arg(long, value_name = "[NAME=]ORDER")]
    order: Vec<String>,
    /// Number of refused attempts after which an event is marked as failed
    #[arg(long, value_name = "N", default_value_t = 20)]
    attempts: u32,
    /// An exchange whose events need no subscriber. One that no queue is bound for is marked as published (repeatable)
    #[arg(long, value_name = "NAME")]
    allow_unroutable: Vec<String>,
    /// An event type that needs no subscriber, at any destination (repeatable)
    #[arg(long, value_name = "TYPE")]
    allow_unroutable_type: Vec<String>,
    /// Publish only the events for this exchange or topic, and leave the rest to other relays (repeatable)
    #[arg(long, value_name = "NAME", conflicts_with = "except_destination")]
    only_destination: Vec<String>,
    /// Leave the events for this exchange or topic to other relays (repeatable)
    #[arg(long, value_name = "NAME")]
    except_destination: Vec<String>,
    /// A prefix for every exchange, topic and required queue, such as `staging.`. The other options take the names without it
    #[arg(long, value_name = "PREFIX")]
    topic_prefix: Option<String>,
    /// How long to keep published events, such as 12h or 30d
    #[arg(long, value_name = "TIME", default_value = "7d", value_parser = parse_duration)]
    keep_published: Duration,
    #[command(flatten)]
    pub(crate) consumers: Consumers,
    #[command(flatten)]
    pub(crate) tuning: Tuning,
    #[command(flatten)]
    pub(crate) service: ServiceArgs,
}

/// They may contain passwords.
pub(crate) struct RelayUrls {
    pub(crate) broker: String,
    pub(crate) database: String,
    pub(crate) previous_broker: Option<String>,
}

impl RelayArgs {
    pub(crate) fn configure<S: OutboxStore>(&self, relay: Relay<S>) -> Result<Relay<S>, CommandError> {
        let orders = self.order.iter().map(|text| match text.rsplit_once('=') {
            Some((name, order)) => Ok((Some(name), parse_order(order)?)),
            None => Ok((None, parse_order(text)?)),
        });
        let orders = orders.collect::<Result<Vec<_>, CommandError>>()?;
        let default = orders.iter().rev().find(|(name, _)| name.is_none()).map(|(_, order)| *order);
        let all = Orders::all(default.unwrap_or_default());
        let orders = orders.into_iter().filter_map(|(name, order)| Some((name?, order)));
        let orders = orders.fold(all, |orders, (name, order)| orders.with(name, order));
        let relay = self.allow_unroutable.iter().fold(relay, Relay::allow_unroutable);
        let relay = self.allow_unroutable_type.iter().fold(relay, Relay::allow_unroutable_type);
        let relay = if self.only_destination.is_empty() {
            relay.except_destinations(&self.except_destination)
        } else {
            relay.only_destinations(&self.only_destination)
        };
        let relay = relay.topic_prefix(self.topic_prefix.clone().unwrap_or_default());
        let relay = self.consumers.subscriptions()?.into_iter().fold(relay, Relay::require_route);
        Ok(self
            .tuning
            .apply(relay)
            .order(orders)
            .attempts(self.attempts)
            .keep_published(Some(self.keep_published)))
    }

    pub(crate) fn urls(&self) -> Result<RelayUrls, CommandError> {
        let config = self.connection.load()?;
        let config = config.as_ref();
        Ok(RelayUrls {
            broker: broker_url(self.broker.as_deref(), config)?.ok_or_else(|| missing_url("broker"))?,
            database: required_database_url(self.connection.database.as_deref(), config)?,
            previous_broker: previous_broker_url(self.previous_broker.as_deref(), config)?,
        })
    }

    pub(super) fn notes(&self) -> Vec<String> {
        self.connection.notes_with_broker(self.broker.as_deref())
    }
}

fn parse_order(text: &str) -> Result<Order, CommandError> {
    match text {
        "strict" => Ok(Order::Strict),
        "partition" => Ok(Order::Partition),
        "none" => Ok(Order::None),
        _ => {
            Err(CommandError::Usage(format!("invalid --order {text:?}; expected strict, partition or none")))
        }
    }
}
