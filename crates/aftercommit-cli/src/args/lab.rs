//! The arguments of `demo` and `lab`.

use std::path::PathBuf;

use aftercommit_lab::{Counter, broker_of, database_of};
use clap::ValueEnum;

use super::url;
use crate::error::CliError;

pub(crate) const DEMO_EXAMPLES: &str = "\
Examples:
  aftercommit demo
  aftercommit demo --seed 7 --json
  aftercommit demo --order confirm-first
  aftercommit demo --broker amqp://guest:guest@127.0.0.1:25472 --database postgres://aftercommit@127.0.0.1:25432/aftercommit
  aftercommit demo --broker kafka://127.0.0.1:25492 --database postgres://aftercommit@127.0.0.1:25432/aftercommit
  aftercommit demo --broker pulsar://127.0.0.1:25494?admin=http://127.0.0.1:25495";

/// Where a run takes place, and how it is told.
#[derive(clap::Args)]
pub(crate) struct RunArgs {
    /// The broker; `sqlqueue:` is a file in a temporary folder. If nothing is said, `lab rabbitmq` has
    /// `amqp://guest:guest@127.0.0.1:25472`, `lab kafka` `kafka://127.0.0.1:25492` and `lab pulsar`
    /// `pulsar://127.0.0.1:25494?admin=http://127.0.0.1:25495`, where `cargo xtask services up` starts them, all else has
    /// `sqlqueue:` [env: AFTERCOMMIT_BROKER_URL]
    #[arg(long, value_name = "URL")]
    broker: Option<String>,
    /// The database; `sqlite:`, a file in a temporary folder, if nothing is said [env: AFTERCOMMIT_DATABASE_URL]
    #[arg(long, value_name = "URL")]
    database: Option<String>,
    /// Print one JSON object, also when it fails, and no log lines
    #[arg(long)]
    pub(crate) json: bool,
}

impl RunArgs {
    /// The URLs of broker and database. All that this build lacks of them is one error.
    pub(crate) fn urls(&self, product: Option<Broker>) -> Result<(String, String), CliError> {
        match (self.broker(product), self.database()) {
            (Err(CliError::NotCompiled(broker)), Err(CliError::NotCompiled(database))) => {
                Err(CliError::NotCompiled([broker, database].concat()))
            }
            (broker, database) => Ok((broker?, database?)),
        }
    }

    /// The broker's URL, which must be of a product.
    fn broker(&self, product: Option<Broker>) -> Result<String, CliError> {
        let default = product.unwrap_or(Broker::Sqlqueue).url();
        url::BROKER.or(self.broker.as_deref(), default)?.checked(|url| {
            if let Some(product) = product {
                product.check_scheme(url)?;
            }
            broker_of(url).map_err(CliError::from)
        })
    }

    fn database(&self) -> Result<String, CliError> {
        url::DATABASE.or(self.database.as_deref(), "sqlite:")?.checked(database_of)
    }

    pub(super) fn notes(&self) -> Vec<String> {
        let broker = url::BROKER.note(self.broker.as_deref());
        broker.into_iter().chain(url::DATABASE.note(self.database.as_deref())).collect()
    }
}

#[derive(Debug, clap::Args)]
#[command(after_help = DEMO_EXAMPLES)]
pub(crate) struct DemoArgs {
    #[command(flatten)]
    pub(crate) run: RunArgs,
    /// Decides which orders are sent twice, in which order all are sent, and where the consumer dies
    #[arg(long, value_name = "N", default_value_t = 1, value_parser = seed, allow_negative_numbers = true)]
    pub(crate) seed: u64,
    /// What comes first; `confirm-first` breaks the promise on purpose
    #[arg(long, value_enum, default_value_t = Order::CommitFirst)]
    pub(crate) order: Order,
}

fn seed(text: &str) -> Result<u64, String> {
    text.parse().map_err(|_| format!("a seed is a whole number from 0 to {}", u64::MAX))
}

impl std::fmt::Debug for RunArgs {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        // Not the URLs: they may have passwords in them.
        f.debug_struct("RunArgs").field("json", &self.json).finish_non_exhaustive()
    }
}

/// What a consumer does first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(crate) enum Order {
    /// Commit, then tell the broker
    CommitFirst,
    /// Tell the broker, then commit: a crash between the two loses the message
    ConfirmFirst,
}

pub(crate) const LAB_EXAMPLES: &str = "\
Examples:
  aftercommit lab sqlqueue consumer-crash
  aftercommit lab rabbitmq consumer-crash
  aftercommit lab kafka consumer-crash
  aftercommit lab pulsar consumer-crash
  aftercommit lab rabbitmq consumer-crash --database postgres://aftercommit@127.0.0.1:25432/aftercommit --json
  aftercommit lab rabbitmq consumer-crash --counter no-inbox --out runs
  aftercommit lab sqlqueue lease-takeover
  aftercommit lab sqlqueue lease-takeover --counter no-fencing";

#[derive(Debug, clap::Args)]
#[command(after_help = LAB_EXAMPLES)]
pub(crate) struct LabArgs {
    /// The broker's product
    #[arg(value_enum)]
    pub(crate) product: Broker,
    /// The experiment
    #[arg(value_enum)]
    pub(crate) experiment: Experiment,
    #[command(flatten)]
    pub(crate) run: RunArgs,
    /// Put a consumer in the real one's place with which the experiment must fail
    #[arg(long, value_enum)]
    pub(crate) counter: Option<CounterName>,
    /// Where a copy of the run is stored: `$XDG_DATA_HOME/aftercommit/lab`, or `~/.local/share/aftercommit/lab`, if
    /// nothing is said
    #[arg(long, value_name = "DIR")]
    pub(crate) out: Option<PathBuf>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(crate) enum Broker {
    Sqlqueue,
    Rabbitmq,
    Kafka,
    Pulsar,
}

impl Broker {
    /// Where it is if nobody says.
    const fn url(self) -> &'static str {
        match self {
            Self::Sqlqueue => "sqlqueue:",
            Self::Rabbitmq => "amqp://guest:guest@127.0.0.1:25472",
            Self::Kafka => "kafka://127.0.0.1:25492",
            Self::Pulsar => "pulsar://127.0.0.1:25494?admin=http://127.0.0.1:25495",
        }
    }

    /// Whether a URL is one of it.
    fn check_scheme(self, url: &str) -> Result<(), CliError> {
        let schemes: &[&str] = match self {
            Self::Sqlqueue => &["sqlqueue"],
            Self::Rabbitmq => &["amqp", "amqps"],
            Self::Kafka => &["kafka", "kafkas"],
            Self::Pulsar => &["pulsar", "pulsar+ssl"],
        };
        let scheme = url.split_once(':').map_or("", |(scheme, _)| scheme);
        if schemes.contains(&scheme) {
            return Ok(());
        }
        let wanted = schemes.join(": or ");
        Err(CliError::Usage(format!("the broker's URL must begin with {wanted}: for this product")))
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(crate) enum Experiment {
    /// The consumer dies after its commit and before its confirm
    ConsumerCrash,
    /// A lease holder is frozen past its lease, another takes over, and the first wakes up
    LeaseTakeover,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(crate) enum CounterName {
    /// The broker is told before the commit
    ConfirmFirst,
    /// Effect and inbox row are committed one after the other
    TwoTransactions,
    /// There is no inbox
    NoInbox,
    /// For lease-takeover: the handler writes its result without checking the lease's token
    NoFencing,
}

impl From<CounterName> for Counter {
    fn from(name: CounterName) -> Self {
        match name {
            CounterName::ConfirmFirst => Self::ConfirmFirst,
            CounterName::TwoTransactions => Self::TwoTransactions,
            CounterName::NoInbox => Self::NoInbox,
            CounterName::NoFencing => Self::NoFencing,
        }
    }
}
