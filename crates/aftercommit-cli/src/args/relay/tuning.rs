//! The options that size a relay and set its timeouts. An option that is not given keeps the library's default.

use std::time::Duration;

use aftercommit::outbox::{OutboxStore, Relay};
use clap::builder::RangedU64ValueParser;

use crate::args::duration::parse_duration;

const HEADING: &str = "Tuning options";

#[derive(Debug, clap::Args)]
pub(crate) struct Tuning {
    /// Number of concurrent claim loops. The connection pool grows with it (default: 2)
    #[arg(long, value_name = "N", value_parser = count(1000), help_heading = HEADING)]
    pub(crate) lanes: Option<usize>,
    /// Maximum number of events per claim (default: 2000)
    #[arg(long, value_name = "N", value_parser = count(1_000_000), help_heading = HEADING)]
    batch: Option<usize>,
    /// Maximum number of unconfirmed publishes (default: 200)
    #[arg(long, value_name = "N", value_parser = count(1_000_000), help_heading = HEADING)]
    in_flight: Option<usize>,
    /// How long to wait for a confirmation before the event is resent (default: 30s)
    #[arg(long, alias = "publish-within", value_name = "TIME", value_parser = time, help_heading = HEADING)]
    publish_timeout: Option<Duration>,
    /// How long a dead relay's events stay claimed; at least the publish timeout plus 10s (default: 60s)
    #[arg(long, value_name = "TIME", value_parser = time, help_heading = HEADING)]
    lease: Option<Duration>,
    /// Backoff after a refusal, which doubles from FIRST up to LONGEST (default: 1s,5m)
    #[arg(long, value_name = "FIRST,LONGEST", value_parser = delays, help_heading = HEADING)]
    delays: Option<(Duration, Duration)>,
    /// Fixed poll interval (default: 5ms after an event, growing to 250ms while idle)
    #[arg(long, value_name = "TIME", value_parser = time, help_heading = HEADING)]
    poll_every: Option<Duration>,
    /// Interval for backlog metrics, pruning and route checks (default: 15s)
    #[arg(long, value_name = "TIME", value_parser = time, help_heading = HEADING)]
    check_every: Option<Duration>,
    /// How long a graceful shutdown waits for events in flight (default: 45s)
    #[arg(long, alias = "shutdown-within", value_name = "TIME", value_parser = time, help_heading = HEADING)]
    shutdown_timeout: Option<Duration>,
}

impl Tuning {
    pub(super) fn apply<S: OutboxStore>(&self, relay: Relay<S>) -> Relay<S> {
        let relay = self.lanes.into_iter().fold(relay, Relay::lanes);
        let relay = self.batch.into_iter().fold(relay, Relay::batch);
        let relay = self.in_flight.into_iter().fold(relay, Relay::in_flight);
        let relay = self.publish_timeout.into_iter().fold(relay, Relay::publish_within);
        let relay = self.lease.into_iter().fold(relay, Relay::lease);
        let relay =
            self.delays.into_iter().fold(relay, |relay, (first, longest)| relay.delays(first, longest));
        let relay = self.poll_every.into_iter().fold(relay, Relay::poll_every);
        let relay = self.check_every.into_iter().fold(relay, Relay::check_every);
        self.shutdown_timeout.into_iter().fold(relay, Relay::shutdown_timeout)
    }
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

fn delays(text: &str) -> Result<(Duration, Duration), String> {
    let (first, longest) = text.split_once(',').ok_or("expected two times, such as 1s,5m")?;
    let (first, longest) = (time(first)?, time(longest)?);
    if first > longest {
        return Err("the first delay exceeds the longest; swap them".to_owned());
    }
    Ok((first, longest))
}
