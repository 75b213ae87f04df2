//! The command line.

mod cell;

use std::path::PathBuf;

use clap::builder::{PossibleValuesParser, RangedU64ValueParser, TypedValueParser as _};
use clap::error::ErrorKind;
use clap::parser::ValueSource;
use clap::{ArgAction, Args, CommandFactory as _, FromArgMatches as _, Parser, ValueEnum};

use crate::child::{self, Work};
use crate::error::{Error, Result};
use crate::target::Product;
pub(crate) use cell::{Cell, Subject};

const SERVERS: &str = "\
The servers are read from AFTERCOMMIT_POSTGRES_URL, AFTERCOMMIT_MYSQL_URL, AFTERCOMMIT_RABBITMQ_URL, AFTERCOMMIT_KAFKA_URL,
AFTERCOMMIT_PULSAR_URL and AFTERCOMMIT_ROCKETMQ_URL. `cargo xtask bench` starts them and sets these variables.";

/// The options that only some benchmarks accept, by id.
const SPECIFIC: [(&str, &[Subject]); 11] = [
    (
        "broker",
        &[
            Subject::Inbox,
            Subject::Relay,
            Subject::Lease,
            Subject::Retention,
            Subject::Memory,
            Subject::Cli,
            Subject::Failures,
        ],
    ),
    (
        "messages",
        &[
            Subject::Inbox,
            Subject::Lease,
            Subject::Retention,
            Subject::Cli,
            Subject::Failures,
            Subject::Pgqueue,
        ],
    ),
    ("keys", &[Subject::Inbox]),
    ("bytes", &[Subject::Inbox]),
    ("queue_type", &[Subject::Inbox]),
    ("prefetch", &[Subject::Inbox]),
    ("events", &[Subject::Relay]),
    ("rows", &[Subject::Relay, Subject::Retention]),
    ("lanes", &[Subject::Relay]),
    ("batch", &[Subject::Relay]),
    ("in_flight", &[Subject::Relay]),
];

/// Benchmarks of aftercommit on PostgreSQL and MySQL
#[derive(Parser)]
#[command(args_override_self = true)]
enum Cli {
    /// Compare the inbox with hand-written consumer loops
    Inbox(Options),
    /// Measure the relay's rate and latency, and the cost of waking it
    Relay(Options),
    /// Compare 200 handlers of 100 ms on a pool of 10 with the ideal 2000/s, and HTTP delivery with a hand-written loop
    Lease(Options),
    /// Compare a large inbox with an empty one, also during pruning
    Retention(Options),
    /// Measure the peak memory of a consumer with default settings
    Memory(Options),
    /// Compare `aftercommit consume` with the same consumer in Rust, and with a hand-written loop
    #[command(name = "cli")]
    Program(Options),
    /// Compare failures in the database with failures at the broker
    Failures(Options),
    /// Compare PostgreSQL as the broker with pgmq, which the first run installs with pip
    Pgqueue(Options),
    /// Regenerate the table and the chart from the data file, without measuring
    Report {
        /// The Markdown file. The data file (.csv) and the chart (.svg) have the same name
        #[arg(default_value = "docs/reference/benchmarks.md")]
        file: PathBuf,
    },
    #[command(hide = true)]
    Record { file: PathBuf },
    #[command(name = child::COMMAND, hide = true)]
    Consume { broker: Product, queue: String, work: Work },
}

/// What a command line requests.
#[derive(Clone, Debug)]
pub(crate) enum Invocation {
    /// Run a benchmark.
    Measure(Options),
    /// Run as the child process of a cell.
    Consume {
        /// The broker to consume from.
        broker: Product,
        /// The name of the queue and of the schema.
        queue: String,
        /// What the handler does.
        work: Work,
    },
    /// Regenerate this page's table and chart.
    Report(PathBuf),
    /// Write the results of a Python script, from standard input, to this page.
    Record(PathBuf),
    /// Print this help text.
    Help(String),
}

/// The settings of a benchmark.
#[derive(Clone, Debug, Args)]
pub(crate) struct Options {
    /// The benchmark to run.
    #[arg(skip = Subject::Inbox)]
    pub(crate) subject: Subject,
    /// Brokers to measure in turn, separated by commas
    #[arg(id = "broker", long = "broker", value_name = "BROKER", value_delimiter = ',', action = ArgAction::Set)]
    #[arg(value_enum, default_values_t = Product::ALL)]
    pub(crate) products: Vec<Product>,
    /// Comparisons to run, separated by commas (default: all that are not opt-in)
    #[arg(long, value_delimiter = ',', action = ArgAction::Set)]
    pub(crate) cells: Vec<Cell>,
    /// Rounds, in which aftercommit and the baseline alternate
    #[arg(long, default_value_t = 5, value_parser = at_least::<usize>(1))]
    pub(crate) rounds: usize,
    /// Messages per unbatched inbox run; other runs scale with it (other benchmarks: three times as many; post-batch: 10 or 30 times)
    #[arg(long, default_value_t = 6_000, value_parser = at_least::<u32>(100))]
    pub(crate) messages: u32,
    /// Distinct message keys on Kafka and in the one-defaults cell; 0 for no keys
    #[arg(long, default_value_t = 1_000)]
    pub(crate) keys: u32,
    /// Size of a message's body
    #[arg(long, default_value_t = crate::payload::DEFAULT_SIZE, value_parser = at_least::<usize>(8))]
    #[arg(conflicts_with = "write")]
    pub(crate) bytes: usize,
    /// Type of RabbitMQ's queues
    #[arg(long, default_value = "quorum", value_parser = ["quorum", "classic"], conflicts_with = "write")]
    pub(crate) queue_type: String,
    /// Maximum of unsettled messages, except in the recovery, instances-far, slow-key and fifo cells (default: 3 × lanes × max_batch, at least 400)
    #[arg(long, value_parser = at_least::<u16>(1))]
    pub(crate) prefetch: Option<u16>,
    /// Pending events at the start of a run (backlog cells: 1.5 times and a tenth as many; append writes a fifth as many)
    #[arg(long, default_value_t = 100_000, value_parser = at_least::<u32>(100))]
    pub(crate) events: u32,
    /// Rows in the large table. Relay: published events (the default takes about 4 GB, and minutes to fill).
    /// Retention: inbox records, plus a tenth as many expired ones (2 GB)
    #[arg(long, default_value_t = 10_000_000)]
    pub(crate) rows: u32,
    /// Concurrent claims per relay, except in the chain cell
    #[arg(long, default_value_t = 2, value_parser = at_least::<usize>(1))]
    pub(crate) lanes: usize,
    /// Events per claim, except in the chain cell
    #[arg(long, default_value_t = 2000, value_parser = at_least::<usize>(1))]
    pub(crate) batch: usize,
    /// Publishes in flight, for both the relay and the baseline, except in the chain cell
    #[arg(long, default_value_t = 200, value_parser = at_least::<usize>(1))]
    pub(crate) in_flight: usize,
    /// Print the report as JSON
    #[arg(long)]
    pub(crate) json: bool,
    /// Merge the results into this Markdown file's data file (.csv), and regenerate its table and chart (.svg)
    #[arg(long, value_name = "FILE")]
    pub(crate) write: Option<PathBuf>,
    /// Exit with 0 even if a cell misses its threshold
    #[arg(long)]
    pub(crate) no_bar: bool,
}

impl Options {
    /// Parses the arguments after the program's name.
    ///
    /// # Errors
    /// If an argument is unknown, invalid, or belongs to another benchmark.
    pub(crate) fn parse(arguments: impl IntoIterator<Item = String>) -> Result<Invocation> {
        let command = Subject::ALL.into_iter().fold(Cli::command(), restrict);
        let program = command.get_name().to_owned();
        let matches = match command.try_get_matches_from(std::iter::once(program).chain(arguments)) {
            Ok(matches) => matches,
            Err(error) => {
                return match error.kind() {
                    ErrorKind::DisplayHelp | ErrorKind::DisplayHelpOnMissingArgumentOrSubcommand => {
                        Ok(Invocation::Help(error.to_string()))
                    }
                    _ => Err(Error::new(error.to_string())),
                };
            }
        };
        let mut options = match Cli::from_arg_matches(&matches)? {
            Cli::Inbox(options) => options,
            // Events without an aggregate have no key.
            Cli::Relay(options) => Self { subject: Subject::Relay, keys: 0, ..options },
            Cli::Lease(options) => Self { subject: Subject::Lease, ..options },
            Cli::Retention(options) => Self { subject: Subject::Retention, ..options },
            Cli::Failures(options) => Self { subject: Subject::Failures, ..options },
            Cli::Memory(options) => Self { subject: Subject::Memory, keys: 0, ..options },
            Cli::Program(options) => Self { subject: Subject::Cli, keys: 0, ..options },
            Cli::Pgqueue(options) => {
                Self { subject: Subject::Pgqueue, products: vec![Product::Postgres], ..options }
            }
            Cli::Report { file } => return Ok(Invocation::Report(file)),
            Cli::Record { file } => return Ok(Invocation::Record(file)),
            Cli::Consume { broker, queue, work } => return Ok(Invocation::Consume { broker, queue, work }),
        };
        let name = options.subject.name();
        let source = |id: &str| matches.subcommand_matches(name)?.value_source(id);
        if let Some(id) =
            inapplicable(options.subject).find(|id| source(id) == Some(ValueSource::CommandLine))
        {
            return Err(Error::new(format!(
                "--{} does not apply to the {name} benchmark",
                id.replace('_', "-")
            )));
        }
        if options.cells.is_empty() {
            options.cells = options.subject.default_cells();
        }
        Ok(Invocation::Measure(options))
    }
}

/// Limits a benchmark's subcommand to its own cells, and hides the options of other benchmarks.
fn restrict(cli: clap::Command, subject: Subject) -> clap::Command {
    let cells = PossibleValuesParser::new(subject.cells().iter().filter_map(ValueEnum::to_possible_value));
    let cells = cells.try_map(|name| Cell::from_str(&name, false));
    cli.mut_subcommand(subject.name(), |command| {
        let command = command.after_help(SERVERS).mut_arg("cells", |arg| arg.value_parser(cells));
        inapplicable(subject).fold(command, |command, id| command.mut_arg(id, |arg| arg.hide(true)))
    })
}

fn inapplicable(subject: Subject) -> impl Iterator<Item = &'static str> {
    SPECIFIC.into_iter().filter(move |(_, subjects)| !subjects.contains(&subject)).map(|(id, _)| id)
}

fn at_least<N: TryFrom<u64>>(minimum: u64) -> RangedU64ValueParser<N> {
    RangedU64ValueParser::new().range(minimum..)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parsed(line: &str) -> Result<Invocation> {
        Options::parse(line.split_whitespace().map(str::to_owned))
    }

    fn options(line: &str) -> Options {
        match parsed(line).unwrap() {
            Invocation::Measure(options) => options,
            other => panic!("{other:?}"),
        }
    }

    #[test]
    fn valid_arguments_are_parsed() {
        let inbox = options("inbox --cells one,set --rounds 7 --no-bar");
        assert_eq!(inbox.cells, [Cell::One, Cell::Set]);
        assert_eq!((inbox.rounds, inbox.no_bar), (7, true));
        assert_eq!(inbox.products, Product::ALL);
        let inbox = options("inbox --broker kafka --keys 0");
        assert_eq!((inbox.products.as_slice(), inbox.keys), ([Product::Kafka].as_slice(), 0));
        let relay = options("relay --cells held --events 2000 --rows 0");
        assert_eq!((relay.cells.as_slice(), relay.events, relay.rows), ([Cell::Held].as_slice(), 2000, 0));
    }

    #[test]
    fn pgqueue_runs_only_on_postgres() {
        assert_eq!(options("pgqueue --messages 600").products, [Product::Postgres]);
    }

    #[test]
    fn opt_in_cells_run_only_when_named() {
        let cells = options("cli").cells;
        assert!(cells.contains(&Cell::Config) && !cells.contains(&Cell::Publish));
        assert_eq!(options("cli --cells publish").cells, [Cell::Publish]);
    }

    #[test]
    fn help_lists_commands_and_flags() {
        for (line, named) in
            [("", "relay"), ("inbox --help", "--messages"), ("relay --broker kafka -h", "--events")]
        {
            assert!(
                matches!(parsed(line).unwrap(), Invocation::Help(text) if text.contains(named)),
                "{line}"
            );
        }
    }

    #[test]
    fn invalid_argument_is_named_in_the_error() {
        for (line, named) in [
            ("outbox", "outbox"),
            ("inbox --cells two", "two"),
            ("relay --cells one", "one"),
            ("relay --messages 5000", "--messages"),
            ("inbox --broker kafka,nats", "nats"),
            ("inbox --broker postgres", "postgres"),
            ("pgqueue --broker kafka", "--broker"),
            ("inbox --rounds 0", "--rounds"),
            ("inbox --prefetch 65536", "65536"),
            ("inbox --bytes 512 --write page.md", "--bytes"),
            ("inbox --fast", "--fast"),
            ("inbox --rounds", "--rounds"),
        ] {
            let error = parsed(line).unwrap_err().to_string();
            assert!(error.contains(named), "{error}");
        }
    }
}
