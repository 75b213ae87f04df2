//! The settings of a relay. Each field is a flag of `relay`, and a key of a config file's `[relay]` table.

use std::time::Duration;

use aftercommit::outbox::{Order, Orders, OutboxStore, Relay};
use aftercommit_diagnostics::command::CommandError;
use clap::builder::RangedU64ValueParser;

use super::consumers::Consumers;
use crate::args::duration::parse_duration;

const TUNING: &str = "Tuning options";

#[derive(Debug, clap::Args)]
pub(crate) struct RelaySettings {
    /// Publish order within an aggregate: `strict` (default), `partition` or `none`. Except with `none`, events without a
    /// `sequence` are published in insertion order. NAME limits the setting to one exchange or topic (repeatable)
    #[arg(long, value_name = "[NAME=]ORDER", value_parser = order)]
    order: Vec<OrderSetting>,
    /// Number of refused attempts after which an event is marked as failed (default: 20)
    #[arg(long, value_name = "N")]
    attempts: Option<u32>,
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
    pub(crate) topic_prefix: Option<String>,
    /// How long to keep published events, such as 12h or 30d (default: 7d)
    #[arg(long, value_name = "TIME", value_parser = parse_duration)]
    keep_published: Option<Duration>,
    #[command(flatten)]
    pub(crate) consumers: Consumers,
    /// Number of concurrent claim loops. The connection pool grows with it (default: 2)
    #[arg(long, value_name = "N", value_parser = count(1000), help_heading = TUNING)]
    pub(crate) lanes: Option<usize>,
    /// Maximum number of events per claim (default: 2000)
    #[arg(long, value_name = "N", value_parser = count(1_000_000), help_heading = TUNING)]
    batch: Option<usize>,
    /// Maximum number of unconfirmed publishes (default: 200)
    #[arg(long, value_name = "N", value_parser = count(1_000_000), help_heading = TUNING)]
    in_flight: Option<usize>,
    /// How long to wait for a confirmation before the event is resent (default: 30s)
    #[arg(long, value_name = "TIME", value_parser = time, help_heading = TUNING)]
    publish_timeout: Option<Duration>,
    /// How long a frozen relay's events stay claimed; at least 3s (default: 10s)
    #[arg(long, value_name = "TIME", value_parser = time, help_heading = TUNING)]
    lease: Option<Duration>,
    /// Backoff after a refusal, which doubles from FIRST up to LONGEST (default: 1s,5m)
    #[arg(long, value_name = "FIRST,LONGEST", value_parser = delays, help_heading = TUNING)]
    delays: Option<Delays>,
    /// Fixed poll interval (default: 5ms after an event, growing to 250ms while idle)
    #[arg(long, value_name = "TIME", value_parser = time, help_heading = TUNING)]
    poll_every: Option<Duration>,
    /// Interval for backlog metrics, pruning and route checks (default: 15s)
    #[arg(long, value_name = "TIME", value_parser = time, help_heading = TUNING)]
    check_every: Option<Duration>,
    /// How long a graceful shutdown waits for events in flight (default: 45s)
    #[arg(long, value_name = "TIME", value_parser = time, help_heading = TUNING)]
    shutdown_timeout: Option<Duration>,
}

#[derive(Clone, Debug)]
struct OrderSetting {
    /// `None` for all destinations.
    destination: Option<String>,
    order: Order,
}

#[derive(Clone, Copy, Debug)]
struct Delays {
    first: Duration,
    longest: Duration,
}

impl RelaySettings {
    /// Changes only what is given, so that flags can be applied after a file's settings.
    /// The `later` settings, which are applied next, replace its order and its limit.
    pub(crate) fn apply<S: OutboxStore>(
        &self,
        mut relay: Relay<S>,
        later: &[&Self],
    ) -> Result<Relay<S>, CommandError> {
        if !self.order.is_empty() && later.iter().all(|it| it.order.is_empty()) {
            relay = relay.order(self.orders());
        }
        let keeps_limit =
            later.iter().all(|it| it.only_destination.is_empty() && it.except_destination.is_empty());
        if keeps_limit && !self.only_destination.is_empty() {
            relay = relay.only_destinations(&self.only_destination);
        }
        if keeps_limit && !self.except_destination.is_empty() {
            relay = relay.except_destinations(&self.except_destination);
        }
        relay = set(relay, &self.allow_unroutable, Relay::allow_unroutable);
        relay = set(relay, &self.allow_unroutable_type, Relay::allow_unroutable_type);
        relay = set(relay, self.consumers.subscriptions()?, Relay::require_route);
        relay = set(relay, &self.topic_prefix, Relay::topic_prefix);
        relay = set(relay, self.attempts, Relay::attempts);
        relay = set(relay, self.keep_published, |relay, time| relay.keep_published(Some(time)));
        relay = set(relay, self.lanes, Relay::lanes);
        relay = set(relay, self.batch, Relay::batch);
        relay = set(relay, self.in_flight, Relay::in_flight);
        relay = set(relay, self.publish_timeout, Relay::publish_within);
        relay = set(relay, self.lease, Relay::lease);
        relay = set(relay, self.delays, |relay, delays| relay.delays(delays.first, delays.longest));
        relay = set(relay, self.poll_every, Relay::poll_every);
        relay = set(relay, self.check_every, Relay::check_every);
        Ok(set(relay, self.shutdown_timeout, Relay::shutdown_timeout))
    }

    fn orders(&self) -> Orders {
        let for_all = self.order.iter().rfind(|setting| setting.destination.is_none());
        let mut orders = Orders::all(for_all.map(|setting| setting.order).unwrap_or_default());
        for OrderSetting { destination, order } in &self.order {
            if let Some(destination) = destination {
                orders = orders.with(destination.as_str(), *order);
            }
        }
        orders
    }
}

/// Calls a builder method with each value of an option or list.
fn set<B, T>(builder: B, values: impl IntoIterator<Item = T>, method: impl FnMut(B, T) -> B) -> B {
    values.into_iter().fold(builder, method)
}

fn order(text: &str) -> Result<OrderSetting, &'static str> {
    let (destination, order) = match text.rsplit_once('=') {
        Some((destination, order)) => (Some(destination.to_owned()), order),
        None => (None, text),
    };
    let order = match order {
        "strict" => Order::Strict,
        "partition" => Order::Partition,
        "none" => Order::None,
        _ => return Err("expected strict, partition or none"),
    };
    Ok(OrderSetting { destination, order })
}

fn count(max: u64) -> RangedU64ValueParser<usize> {
    RangedU64ValueParser::new().range(1..=max)
}

/// Bounded, because the value is added to timestamps.
fn time(text: &str) -> Result<Duration, String> {
    let time = parse_duration(text)?;
    let is_valid = !time.is_zero() && time <= Duration::from_hours(365 * 24);
    is_valid.then_some(time).ok_or_else(|| "expected a time from 1ms to 365d".to_owned())
}

fn delays(text: &str) -> Result<Delays, String> {
    let (first, longest) = text.split_once(',').ok_or("expected two times, such as 1s,5m")?;
    let delays = Delays { first: time(first)?, longest: time(longest)? };
    if delays.first > delays.longest {
        return Err("the first delay exceeds the longest; swap them".to_owned());
    }
    Ok(delays)
}
