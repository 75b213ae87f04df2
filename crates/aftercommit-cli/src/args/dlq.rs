//! The arguments of `dlq`.

use std::num::{NonZeroU32, NonZeroUsize};
use std::time::Duration;

use aftercommit::FailureClass;
use aftercommit::core::FailureStorage;
use aftercommit::inbox::dead_letters::{DeadLetterFilter, State};
use aftercommit::inbox::driver::dead_letters::Cursor;
use aftercommit_diagnostics::command::CommandError;
use clap::builder::NonEmptyStringValueParser;
use clap::{Subcommand, ValueEnum};

use super::duration::parse_duration;
use super::{ConnectionArgs, StoreArgs, url};
use crate::config::parse_storage;

const DLQ_EXAMPLES: &str = "\
Examples:
  aftercommit dlq stats --database postgres://app@localhost/shop
  aftercommit dlq show --config stock.toml --id evt-17
  aftercommit dlq replay --config stock.toml --error timeout --rate 100
  aftercommit dlq list --broker amqp://guest:guest@localhost:5672 --source orders --consumer billing --class poison

A command uses the storage that the config file specifies, or that the consumer has recorded in its database. Without either, it
uses the broker's dead-letter queue if it has a broker URL, --source and --consumer, and otherwise the database. --failures overrides that.";

#[derive(Debug, clap::Args)]
#[command(after_help = DLQ_EXAMPLES)]
pub(crate) struct DlqArgs {
    #[command(subcommand)]
    pub(crate) command: DlqCommand,
}

#[derive(Debug, Subcommand)]
pub(crate) enum DlqCommand {
    #[command(flatten)]
    Filtered(Box<FilteredCommand>),
    /// Move all stored messages of a source that was renamed or retired to another source of their consumer
    #[command(after_help = MOVE_EXAMPLES)]
    Move(Box<MoveArgs>),
}

/// The commands that select messages with a filter.
#[derive(Debug, Subcommand)]
pub(crate) enum FilteredCommand {
    /// Count dead letters by cause, and the messages that wait in the database
    #[command(after_help = STATS_EXAMPLES)]
    Stats(StatsArgs),
    /// List dead letters without removing them
    #[command(after_help = LIST_EXAMPLES)]
    List(ListArgs),
    /// Show one dead letter with its headers and body, without removing it
    #[command(after_help = SHOW_EXAMPLES)]
    Show(ShowArgs),
    /// Have their consumer handle dead letters again, each key's oldest first
    #[command(after_help = REPLAY_EXAMPLES)]
    Replay(ReplayArgs),
    /// Delete dead letters permanently
    #[command(after_help = DISCARD_EXAMPLES)]
    Discard(ActionArgs),
    /// Write dead letters with their whole messages to stdout as JSON Lines, without removing them
    #[command(after_help = EXPORT_EXAMPLES)]
    Export(TransferArgs),
    /// Move dead letters from the broker to the database
    #[command(after_help = IMPORT_EXAMPLES)]
    Import(TransferArgs),
    /// Stop retrying messages in the database, and keep them as dead letters
    #[command(after_help = DEAD_LETTER_EXAMPLES)]
    DeadLetter(DeadLetterArgs),
}

const STATS_EXAMPLES: &str = "\
Examples:
  aftercommit dlq stats --database sqlite:billing.db
  aftercommit dlq stats --config stock.toml --newer-than 2h --json";
const LIST_EXAMPLES: &str = "\
Examples:
  aftercommit dlq list --database sqlite:billing.db --error timeout
  aftercommit dlq list --config stock.toml --state waiting --key customer-7
  aftercommit dlq list --broker sqlqueue:orders.db --source orders --consumer billing --type order.created --newer-than 2h --json";
const SHOW_EXAMPLES: &str = "\
Examples:
  aftercommit dlq show --database sqlite:billing.db --id evt-17
  aftercommit dlq show --broker sqlqueue:orders.db --source orders --consumer billing --id evt-17 --raw > body.json";
const REPLAY_EXAMPLES: &str = "\
Examples:
  aftercommit dlq replay --database sqlite:billing.db --consumer billing --all --rate 100
  aftercommit dlq replay --config stock.toml --state retrying --all
  aftercommit dlq replay --broker sqlqueue:orders.db --source orders --consumer billing --class invariant --database sqlite:billing.db";
const DISCARD_EXAMPLES: &str = "\
Examples:
  aftercommit dlq discard --config stock.toml --id evt-17
  aftercommit dlq discard --broker sqlqueue:orders.db --source orders --consumer billing --class poison --older-than 30d --dry-run";
const EXPORT_EXAMPLES: &str = "\
Examples:
  aftercommit dlq export --database sqlite:billing.db --class poison > poison.jsonl";
const IMPORT_EXAMPLES: &str = "\
Examples:
  aftercommit dlq import --config stock.toml
  aftercommit dlq import --broker sqlqueue:orders.db --source orders --consumer billing --database sqlite:billing.db";
const DEAD_LETTER_EXAMPLES: &str = "\
Examples:
  aftercommit dlq dead-letter --database sqlite:billing.db --consumer billing --id evt-17";
const MOVE_EXAMPLES: &str = "\
Examples:
  aftercommit dlq move --database sqlite:billing.db --consumer billing --source orders --to orders-v2";

impl FilteredCommand {
    pub(crate) const fn letters(&self) -> &SelectionArgs {
        match self {
            Self::Stats(args) => &args.letters,
            Self::Export(args) | Self::Import(args) => &args.letters,
            Self::List(args) => &args.letters,
            Self::Show(args) => &args.letters,
            Self::Replay(args) => &args.action.letters,
            Self::Discard(args) => &args.letters,
            Self::DeadLetter(args) => &args.letters,
        }
    }
}

impl DlqCommand {
    pub(super) const fn json(&self) -> bool {
        match self {
            Self::Filtered(command) => command.letters().json,
            Self::Move(args) => args.json,
        }
    }

    pub(super) fn notes(&self) -> Vec<String> {
        match self {
            Self::Filtered(command) => {
                command.letters().connection.notes_with_broker(command.letters().broker.as_deref())
            }
            Self::Move(args) => args.connection.notes(),
        }
    }
}

/// Selects dead letters.
#[derive(Debug, clap::Args)]
#[command(mut_arg("database", |arg| arg.help("The consumer's database: `postgres://…`, `mysql://…` or `sqlite:FILE`. For dead letters at a \
    broker, it has the audit log, and `replay` uses it to skip messages that were already handled [env: AFTERCOMMIT_DATABASE_URL]")))]
pub(crate) struct SelectionArgs {
    #[command(flatten)]
    pub(crate) connection: ConnectionArgs,
    /// Broker URL, such as `amqp://host:5672` or `sqlqueue:FILE` [env: AFTERCOMMIT_BROKER_URL]
    #[arg(long, value_name = "URL")]
    pub(crate) broker: Option<url::SecretUrl>,
    /// Where the dead letters are: `database` or `broker` (default: as in the config file or the database's record; else
    /// `broker` if its URL, --source and --consumer are given)
    #[arg(long, value_name = "STORAGE", value_parser = parse_storage)]
    pub(crate) failures: Option<FailureStorage>,
    /// The queue or topic that the consumer reads (default: the config file's, else in a database all)
    #[arg(long, value_name = "NAME")]
    pub(crate) source: Option<String>,
    /// The consumer's name (default: the config file's, else in a database all)
    #[arg(long, value_name = "NAME")]
    pub(crate) consumer: Option<String>,
    /// In a database: select `retrying`, `waiting` or `early` messages instead of dead letters
    #[arg(long, value_parser = parse_state, default_value = "dead")]
    pub(crate) state: State,
    /// Only dead letters whose last error, or its `cause` in `stats --json`, contains this text, ignoring ASCII case
    #[arg(long, value_name = "TEXT", value_parser = NonEmptyStringValueParser::new())]
    error: Option<String>,
    /// Only dead letters with this ordering key
    #[arg(long, value_name = "KEY")]
    key: Option<String>,
    /// Only dead letters of this failure class
    #[arg(long, value_enum)]
    class: Option<Class>,
    /// Only dead letters of this event type
    #[arg(long = "type", value_name = "TYPE")]
    event_type: Option<String>,
    /// Only dead letters with this message id, as the consumer resolved it
    #[arg(long, value_name = "ID")]
    id: Option<String>,
    /// Only the dead letter at this position, from `show` or `list --json`; for messages without an id (not in a
    /// RabbitMQ queue)
    #[arg(long, value_name = "POSITION")]
    position: Option<String>,
    /// Only dead letters whose last failure is older than this, such as 2h or 7d
    #[arg(long, value_name = "TIME", value_parser = parse_duration)]
    older_than: Option<Duration>,
    /// Only dead letters whose last failure is newer than this
    #[arg(long, value_name = "TIME", value_parser = parse_duration)]
    newer_than: Option<Duration>,
    /// At a broker: idle time after which the scan ends, unless the broker reports more dead letters (tripled before the first one)
    #[arg(long, value_name = "TIME", value_parser = parse_duration, default_value = "1s")]
    pub(crate) wait: Duration,
    /// At a broker: maximum number of skipped dead letters to hold before the scan stops
    #[arg(long, value_name = "N", default_value_t = u16::MAX)]
    #[arg(value_parser = clap::value_parser!(u16).range(1..))]
    pub(crate) max_skipped: u16,
    /// Print one JSON object, also on failure
    #[arg(long)]
    pub(crate) json: bool,
    #[command(flatten)]
    pub(crate) store: StoreArgs,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
enum Class {
    /// All retries failed
    Transient,
    /// The message cannot be decoded or has no handler
    Poison,
    /// Data that the handler requires is missing
    Invariant,
    /// The process crashed repeatedly while handling the message
    Crash,
    /// The application reported success without an inbox record, so its work may have been done
    Unverified,
}

impl From<Class> for FailureClass {
    fn from(class: Class) -> Self {
        match class {
            Class::Transient => Self::Transient,
            Class::Poison => Self::Poison,
            Class::Invariant => Self::Invariant,
            Class::Crash => Self::Crash,
            Class::Unverified => Self::Unverified,
        }
    }
}

impl SelectionArgs {
    /// Whether the filter names one dead letter, whose absence is then a failure.
    pub(crate) const fn selects_one(&self) -> bool {
        self.id.is_some() || self.position.is_some()
    }

    pub(crate) fn filter(&self) -> DeadLetterFilter {
        let mut filter = DeadLetterFilter::new();
        if let Some(class) = self.class {
            filter = filter.class(class.into());
        }
        if let Some(event_type) = &self.event_type {
            filter = filter.event_type(event_type);
        }
        if let Some(id) = &self.id {
            filter = filter.message_id(id);
        }
        if let Some(text) = &self.error {
            filter = filter.error(text);
        }
        if let Some(key) = &self.key {
            filter = filter.key(key);
        }
        if let Some(position) = &self.position {
            filter = filter.position(position);
        }
        if let Some(age) = self.older_than {
            filter = filter.older_than(age);
        }
        if let Some(age) = self.newer_than {
            filter = filter.newer_than(age);
        }
        filter
    }
}

#[derive(Debug, clap::Args)]
pub(crate) struct ListArgs {
    #[command(flatten)]
    pub(crate) letters: SelectionArgs,
    /// Maximum number of dead letters to list
    #[arg(long, value_name = "N", default_value_t = 100)]
    pub(crate) limit: usize,
    /// In a database: continue after the page that printed this value
    #[arg(long, value_name = "CURSOR", value_parser = parse_cursor)]
    pub(crate) after: Option<Cursor>,
}

#[derive(Debug, clap::Args)]
pub(crate) struct ShowArgs {
    #[command(flatten)]
    pub(crate) letters: SelectionArgs,
    /// Write only the raw body to stdout
    #[arg(long, conflicts_with = "json")]
    pub(crate) raw: bool,
}

/// The arguments that `replay` and `discard` share.
#[derive(Debug, clap::Args)]
pub(crate) struct ActionArgs {
    #[command(flatten)]
    pub(crate) letters: SelectionArgs,
    /// Select all dead letters; required if no filter is given
    #[arg(long)]
    all: bool,
    /// In a database: allow the selection to span several consumers
    #[arg(long, conflicts_with_all = ["consumer", "config"])]
    pub(crate) all_consumers: bool,
    /// Maximum number of dead letters per second
    #[arg(long, value_name = "N")]
    pub(crate) rate: Option<NonZeroU32>,
    /// Maximum number of dead letters to process
    #[arg(long, value_name = "N")]
    limit: Option<usize>,
    /// Print what would be done, and change nothing
    #[arg(long)]
    pub(crate) dry_run: bool,
}

impl ActionArgs {
    /// The filter. Selecting everything requires `--all`.
    pub(crate) fn filter(&self) -> Result<DeadLetterFilter, CommandError> {
        let filter = self.letters.filter();
        if filter.is_all() && !self.all {
            let which = "no dead letters selected; pass --id, --key, --error, --class, --type, --position, --older-than, --newer-than or --all";
            return Err(CommandError::Usage(which.to_owned()));
        }
        Ok(match self.limit {
            Some(limit) => filter.limit(limit),
            None => filter,
        })
    }
}

#[derive(Debug, clap::Args)]
pub(crate) struct ReplayArgs {
    #[command(flatten)]
    pub(crate) action: ActionArgs,
    /// How long the inbox keeps its records; older dead letters are replayed only with --force (default: the config
    /// file's `retention`, or without a file the consumer's recorded one, else 7d)
    #[arg(long, value_name = "TIME", value_parser = parse_duration)]
    pub(crate) retention: Option<Duration>,
    /// Discard dead letters whose message was already handled, according to the inbox
    #[arg(long, conflicts_with = "force")]
    pub(crate) discard_handled: bool,
    /// Also replay the dead letters of which a newer message with the same key was, or may have been, applied. That can overwrite
    /// newer data. At a broker, every dead letter needs it, except a keyless one that ran concurrently
    #[arg(long, conflicts_with = "skip_overtaken")]
    force_overtaken: bool,
    /// As --force-overtaken, and without checking the inbox. A message whose inbox record was pruned, or whose class is
    /// unverified, may be handled twice
    #[arg(long)]
    pub(crate) force: bool,
    /// Keep the dead letters that are or may be overtaken, even with --force
    #[arg(long)]
    skip_overtaken: bool,
}

impl ReplayArgs {
    pub(crate) const fn forces_overtaken(&self) -> bool {
        self.force_overtaken || (self.force && !self.skip_overtaken)
    }
}

#[derive(Debug, clap::Args)]
#[command(mut_arg("state", |state| state.default_value("retrying").hide(true)))]
pub(crate) struct DeadLetterArgs {
    #[command(flatten)]
    pub(crate) letters: SelectionArgs,
    /// Select all retrying messages; required if no filter is given
    #[arg(long)]
    pub(crate) all: bool,
}

#[derive(Debug, clap::Args)]
pub(crate) struct MoveArgs {
    #[command(flatten)]
    pub(crate) connection: ConnectionArgs,
    /// The consumer's name (default: the config file's)
    #[arg(long, value_name = "NAME", required_unless_present = "config")]
    pub(crate) consumer: Option<String>,
    /// The queue or topic that it no longer reads
    #[arg(long, value_name = "NAME")]
    pub(crate) source: String,
    /// The queue or topic whose instances are to handle the messages
    #[arg(long, value_name = "NAME")]
    pub(crate) to: String,
    /// Print one JSON object, also on failure
    #[arg(long)]
    pub(crate) json: bool,
    #[command(flatten)]
    pub(crate) store: StoreArgs,
}

#[derive(Debug, clap::Args)]
pub(crate) struct StatsArgs {
    #[command(flatten)]
    pub(crate) letters: SelectionArgs,
    /// Maximum number of causes to list
    #[arg(long, value_name = "N", default_value = "100")]
    pub(crate) limit: NonZeroUsize,
}

/// The arguments of `export` and `import`.
#[derive(Debug, clap::Args)]
pub(crate) struct TransferArgs {
    #[command(flatten)]
    pub(crate) letters: SelectionArgs,
    /// Maximum number of dead letters to process
    #[arg(long, value_name = "N")]
    limit: Option<usize>,
}

impl TransferArgs {
    pub(crate) fn filter(&self) -> DeadLetterFilter {
        self.limit.into_iter().fold(self.letters.filter(), DeadLetterFilter::limit)
    }
}

fn parse_state(text: &str) -> Result<State, &'static str> {
    State::parse(text).ok_or("expected dead, retrying, waiting or early")
}

fn parse_cursor(text: &str) -> Result<Cursor, &'static str> {
    Cursor::parse(text).ok_or("expected the value that the previous page printed")
}
