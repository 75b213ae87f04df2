//! The arguments of `demo` and `lab`.

use std::path::PathBuf;

use aftercommit_diagnostics::command::CommandError;
use aftercommit_lab::{Counter, broker_of, database_of};
use clap::ValueEnum;

use super::{ConnectionArgs, url};
use crate::config::{Config, choose};

const DEMO_EXAMPLES: &str = "\
Examples:
  aftercommit demo
  aftercommit demo --console
  aftercommit demo --seed 7 --json
  aftercommit demo --order confirm-first
  aftercommit demo --broker postgres://app@localhost/shop --database postgres://app@localhost/shop
  aftercommit demo --broker amqp://guest:guest@localhost:5672 --database postgres://app@localhost/shop
  aftercommit demo --broker kafka://localhost:9092 --database postgres://app@localhost/shop
  aftercommit demo --broker pulsar://localhost:6650?admin=http://localhost:8080
  aftercommit demo --broker rocketmq://localhost:8081?nameserver=localhost:9876";

/// The arguments that `demo` and `lab` share.
#[derive(Debug, clap::Args)]
#[command(mut_arg("database", |arg| arg.help("Database URL. Default: `sqlite:`, a temporary file [env: AFTERCOMMIT_DATABASE_URL]")))]
pub(crate) struct RunArgs {
    /// Broker URL. Default: `sqlqueue:`, a temporary file; for `lab rabbitmq`, `amqp://guest:guest@127.0.0.1:25472`;
    /// for `lab kafka`, `kafka://127.0.0.1:25492`; for `lab pulsar`,
    /// `pulsar://127.0.0.1:25494?admin=http://127.0.0.1:25495`; for `lab rocketmq`,
    /// `rocketmq://127.0.0.1:25481?nameserver=127.0.0.1:25476`; for `lab pgqueue`,
    /// `postgres://aftercommit@127.0.0.1:25432/aftercommit` [env: AFTERCOMMIT_BROKER_URL]
    #[arg(long, value_name = "URL")]
    broker: Option<url::SecretUrl>,
    #[command(flatten)]
    pub(crate) connection: ConnectionArgs,
    /// Print one JSON object instead of log lines, also on failure
    #[arg(long)]
    pub(crate) json: bool,
}

impl RunArgs {
    /// The broker and database URLs. Missing features for both are reported in one error.
    pub(crate) fn urls(&self, kind: Option<Broker>) -> Result<(String, String), CommandError> {
        let config = self.connection.load_for(self.broker.as_deref())?;
        let url = |setting,
                   option: Option<&str>,
                   default: &str,
                   check: &dyn Fn(&str) -> Result<(), CommandError>| {
            let option = option.or_else(|| temporary_file(config.as_ref()?, setting));
            choose(setting, option, config.as_ref(), check)?
                .map_or_else(|| check(default).map(|()| default.to_owned()), Ok)
        };
        let broker = url(url::BROKER, self.broker.as_deref(), kind.unwrap_or(BROKERS[0]).url, &|url| {
            kind.map_or(Ok(()), |kind| kind.check_scheme(url))?;
            broker_of(url).map(drop)
        });
        let database = url(url::DATABASE, self.connection.database.as_deref(), "sqlite:", &|url| {
            database_of(url).map(drop)
        });
        match (broker, database) {
            (Err(CommandError::NotCompiled(broker)), Err(CommandError::NotCompiled(database))) => {
                Err(CommandError::NotCompiled([broker, database].concat()))
            }
            (broker, database) => Ok((broker?, database?)),
        }
    }

    pub(super) fn notes(&self) -> Vec<String> {
        self.connection.notes_with_broker(self.broker.as_deref())
    }
}

/// A run never uses a consumer's own queue file or SQLite database, so this returns the URL of a temporary one in its place.
fn temporary_file(config: &Config, setting: url::UrlSetting) -> Option<&'static str> {
    config.url_template(setting)?;
    let url = choose(setting, None, Some(config), |_| Ok::<_, CommandError>(())).ok()??;
    ["sqlqueue:", "sqlite:"].into_iter().find(|scheme| url.starts_with(scheme))
}

#[derive(Debug, clap::Args)]
#[command(after_help = DEMO_EXAMPLES)]
pub(crate) struct DemoArgs {
    #[command(flatten)]
    pub(crate) run: RunArgs,
    /// Random seed for the duplicated orders, the publish order and the crash points
    #[arg(long, value_name = "N", default_value_t = 1, value_parser = seed, allow_negative_numbers = true)]
    pub(crate) seed: u64,
    /// Order of commit and acknowledgement; `confirm-first` breaks the guarantee on purpose
    #[arg(long, value_enum, default_value_t = Order::CommitFirst)]
    pub(crate) order: Order,
    /// Instead, run a shop with live orders, some of which fail, and serve the web console for it until stopped. It needs no server
    #[arg(long, conflicts_with_all = ["broker", "config", "database", "json", "seed", "order"])]
    pub(crate) console: bool,
    /// The console's address, as for `console` (default: 127.0.0.1:8740, or a free port if that is taken)
    #[arg(long, value_name = "ADDR", requires = "console")]
    pub(crate) listen: Option<String>,
}

fn seed(text: &str) -> Result<u64, String> {
    text.parse().map_err(|_| format!("expected a whole number from 0 to {}", u64::MAX))
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(crate) enum Order {
    /// Commit, then acknowledge
    CommitFirst,
    /// Acknowledge, then commit; a crash in between loses the message
    ConfirmFirst,
}

const LAB_EXAMPLES: &str = "\
Examples:
  aftercommit lab sqlqueue consumer-crash
  aftercommit lab pgqueue consumer-crash --broker postgres://app@localhost/shop
  aftercommit lab rabbitmq consumer-crash --broker amqp://guest:guest@localhost:5672
  aftercommit lab kafka consumer-crash --broker kafka://localhost:9092
  aftercommit lab pulsar consumer-crash --broker pulsar://localhost:6650
  aftercommit lab rocketmq consumer-crash --broker rocketmq://localhost:8081?nameserver=localhost:9876
  aftercommit lab sqlqueue consumer-crash --database postgres://app@localhost/shop --json
  aftercommit lab sqlqueue consumer-crash --counter no-inbox --out runs
  aftercommit lab sqlqueue lease-takeover
  aftercommit lab sqlqueue lease-takeover --counter no-fencing
  aftercommit lab sqlqueue relay-crash
  aftercommit lab sqlqueue relay-crash --counter dual-write";

#[derive(Debug, clap::Args)]
#[command(after_help = LAB_EXAMPLES)]
pub(crate) struct LabArgs {
    /// The broker to run on
    #[arg(value_enum, value_name = "BROKER")]
    pub(crate) kind: Broker,
    /// The experiment to run
    #[arg(value_enum)]
    pub(crate) experiment: Experiment,
    #[command(flatten)]
    pub(crate) run: RunArgs,
    /// Run a counter-experiment: replace the consumer or producer with a faulty one that must fail the experiment
    #[arg(long, value_enum)]
    pub(crate) counter: Option<CounterName>,
    /// Folder for the run's log and card (default: `$XDG_DATA_HOME/aftercommit/lab` or
    /// `~/.local/share/aftercommit/lab`)
    #[arg(long, value_name = "DIR")]
    pub(crate) out: Option<PathBuf>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Broker {
    name: &'static str,
    /// The default URL, which is that of the project's test server.
    url: &'static str,
}

/// The first is the default.
const BROKERS: &[Broker] = &[
    Broker { name: "sqlqueue", url: "sqlqueue:" },
    Broker { name: "rabbitmq", url: "amqp://guest:guest@127.0.0.1:25472" },
    Broker { name: "kafka", url: "kafka://127.0.0.1:25492" },
    Broker { name: "pulsar", url: "pulsar://127.0.0.1:25494?admin=http://127.0.0.1:25495" },
    Broker { name: "rocketmq", url: "rocketmq://127.0.0.1:25481?nameserver=127.0.0.1:25476" },
    Broker { name: "pgqueue", url: "postgres://aftercommit@127.0.0.1:25432/aftercommit" },
];

impl ValueEnum for Broker {
    fn value_variants<'a>() -> &'a [Self] {
        BROKERS
    }

    fn to_possible_value(&self) -> Option<clap::builder::PossibleValue> {
        Some(self.name.into())
    }
}

impl Broker {
    fn check_scheme(self, url: &str) -> Result<(), CommandError> {
        let product = aftercommit::driver::PRODUCTS.iter().find(|product| product.name == self.name);
        let schemes = product.map(|product| product.schemes).unwrap_or_default();
        let scheme = url.split_once(':').map_or("", |(scheme, _)| scheme);
        if schemes.contains(&scheme) {
            return Ok(());
        }
        let wanted = schemes.join(": or ");
        Err(CommandError::Usage(format!("the URL must begin with {wanted}: for this broker")))
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(crate) enum Experiment {
    /// The consumer crashes between its commit and its acknowledgement
    ConsumerCrash,
    /// A lease holder is suspended until its lease expires, another takes over, and the first resumes
    LeaseTakeover,
    /// The producer crashes after a commit, and the relay between a confirmation and recording it
    RelayCrash,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(crate) enum CounterName {
    /// Acknowledge before the commit
    ConfirmFirst,
    /// Commit the effect and the inbox record separately
    TwoTransactions,
    /// Use no inbox
    NoInbox,
    /// For lease-takeover: write the handler's result without checking the lease token
    NoFencing,
    /// For relay-crash: commit the order, then publish its event without an outbox
    DualWrite,
}

impl From<CounterName> for Counter {
    fn from(name: CounterName) -> Self {
        match name {
            CounterName::ConfirmFirst => Self::ConfirmFirst,
            CounterName::TwoTransactions => Self::TwoTransactions,
            CounterName::NoInbox => Self::NoInbox,
            CounterName::NoFencing => Self::NoFencing,
            CounterName::DualWrite => Self::DualWrite,
        }
    }
}
