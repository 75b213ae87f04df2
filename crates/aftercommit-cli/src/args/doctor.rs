//! The arguments of `doctor`.

use std::path::PathBuf;
use std::time::Duration;

use aftercommit::core::{Binding, FailureStorage};
use aftercommit::inbox::driver::deployment::Deployment;
use aftercommit::{RetryPolicy, Subscription};
use aftercommit_diagnostics::command::CommandError;

use super::StoreArgs;
use super::duration::parse_duration;
use super::url::SecretUrl;
use crate::config::{default_prefetch, parse_binding, parse_storage};

const EXAMPLES: &str = "\
Examples:
  aftercommit doctor --config stock.toml
  aftercommit doctor --broker kafka://localhost:9092 --consumer billing --source orders --retention 7d --json
  aftercommit doctor --database postgres://app@localhost/shop --broker amqp://guest:guest@localhost:5672

With both URLs, it checks the consumers that the database has recorded. The options that describe a consumer override the record.
It exits with 1 if a setting can lose messages or prevents a start, and otherwise with 3 if a server could not be checked.";

#[derive(Debug, clap::Args)]
#[command(after_help = EXAMPLES)]
pub(crate) struct DoctorArgs {
    /// A config file of `consume`, in place of the options that describe a consumer
    #[arg(long, value_name = "FILE")]
    #[arg(conflicts_with_all = ["consumer", "source", "binding", "failures", "retry", "no_retries", "retention", "prefetch"])]
    pub(crate) config: Option<PathBuf>,
    /// Broker URL (default: the config file's `broker`, else AFTERCOMMIT_BROKER_URL)
    #[arg(long, value_name = "URL")]
    pub(crate) broker: Option<SecretUrl>,
    /// Database URL (default: the config file's `database`, else AFTERCOMMIT_DATABASE_URL)
    #[arg(long, value_name = "URL")]
    pub(crate) database: Option<SecretUrl>,
    /// The consumer's name (default: all that the database has recorded)
    #[arg(long, value_name = "NAME")]
    pub(crate) consumer: Option<String>,
    /// The queue or topic that it reads (default: the recorded ones)
    #[arg(long, value_name = "NAME", requires = "consumer")]
    pub(crate) source: Option<String>,
    /// A binding that the queue must have, as exchange and routing key (repeatable)
    #[arg(long, value_name = "EXCHANGE/KEY", requires = "consumer", value_parser = parse_binding)]
    binding: Vec<Binding>,
    /// Where it keeps retries and dead letters: `database` (default), or `broker`, which needs a dead-letter queue
    #[arg(long, value_name = "STORAGE", requires = "consumer", value_parser = parse_storage)]
    failures: Option<FailureStorage>,
    /// Its retry delays, separated by commas (default: 30s,5m,30m)
    #[arg(long, value_name = "TIME", requires = "consumer", value_delimiter = ',', value_parser = parse_duration)]
    retry: Vec<Duration>,
    /// It has no retry tiers, because it does not retry or blocks keys
    #[arg(long, requires = "consumer", conflicts_with = "retry")]
    no_retries: bool,
    /// How long it keeps inbox records, such as 7d (default: as recorded, else derived from its source)
    #[arg(long, value_name = "TIME", requires = "consumer", value_parser = parse_duration)]
    pub(crate) retention: Option<Duration>,
    /// Its prefetch (default: 100)
    #[arg(long, value_name = "N", requires = "consumer")]
    prefetch: Option<u16>,
    /// Print the findings as JSON
    #[arg(long)]
    pub(crate) json: bool,
    #[command(flatten)]
    pub(crate) store: StoreArgs,
}

impl DoctorArgs {
    /// The subscriptions that the options describe, with the defaults of those that are `recorded`.
    pub(crate) fn subscriptions(&self, recorded: &[Deployment]) -> Result<Vec<Subscription>, CommandError> {
        let mut subscriptions =
            recorded.iter().map(Deployment::subscription).collect::<Result<Vec<_>, _>>()?;
        if let Some(consumer) = self.consumer.as_ref().filter(|_| recorded.is_empty()) {
            let what = "no source is recorded for that consumer; pass --source NAME, or the --database of the consumer";
            let source = self.source.as_ref().ok_or_else(|| CommandError::Usage(what.to_owned()))?;
            subscriptions
                .push(Subscription::new(consumer, source)?.with_prefetch(default_prefetch(None, 1))?);
        }
        subscriptions.into_iter().map(|subscription| self.apply_to(subscription)).collect()
    }

    fn apply_to(&self, mut subscription: Subscription) -> Result<Subscription, CommandError> {
        if let Some(prefetch) = self.prefetch {
            subscription = subscription.with_prefetch(prefetch)?;
        }
        if !self.binding.is_empty() {
            subscription.bindings.clone_from(&self.binding);
        }
        match self.failures {
            Some(FailureStorage::Broker) => subscription = subscription.unordered().failures_at_broker(),
            Some(storage) => subscription = subscription.with_failures(storage),
            None => {}
        }
        if self.no_retries || !self.retry.is_empty() {
            subscription = subscription.with_retry(RetryPolicy::new(&*self.retry)?);
        }
        Ok(subscription)
    }
}
