//! The arguments of `dlq`.

use std::time::Duration;

use aftercommit::FailureClass;
use aftercommit::inbox::letters::Filter;
use aftercommit_diagnostics::{check_broker_url, check_database_url};
use clap::{Subcommand, ValueEnum};

use super::duration::parse_duration;
use super::{StoreArgs, url};
use crate::error::CliError;

const DLQ_EXAMPLES: &str = "\
Examples:
  aftercommit dlq list --broker amqp://guest:guest@localhost:5672 --source orders --consumer billing --class poison
  aftercommit dlq show --broker kafka://localhost:9092 --source orders --consumer billing --id evt-17
  aftercommit dlq replay --broker sqlqueue:orders.db --source orders --consumer billing --all --database sqlite:billing.db
  aftercommit dlq discard --broker sqlqueue:orders.db --source orders --consumer billing --older-than 30d --dry-run";

#[derive(Debug, clap::Args)]
#[command(after_help = DLQ_EXAMPLES)]
pub(crate) struct DlqArgs {
    #[command(subcommand)]
    pub(crate) command: DlqCommand,
}

#[derive(Debug, Subcommand)]
pub(crate) enum DlqCommand {
    /// List dead letters without removing them
    #[command(after_help = LIST_EXAMPLES)]
    List(ListArgs),
    /// Show one dead letter with its headers and body, without removing it
    #[command(after_help = SHOW_EXAMPLES)]
    Show(ShowArgs),
    /// Resend dead letters to this consumer only, removing each once the broker confirms the resend
    #[command(after_help = REPLAY_EXAMPLES)]
    Replay(ReplayArgs),
    /// Delete dead letters permanently
    #[command(after_help = DISCARD_EXAMPLES)]
    Discard(ActionArgs),
}

const LIST_EXAMPLES: &str = "\
Examples:
  aftercommit dlq list --broker sqlqueue:orders.db --source orders --consumer billing
  aftercommit dlq list --broker sqlqueue:orders.db --source orders --consumer billing --type order.created --newer-than 2h --json";
const SHOW_EXAMPLES: &str = "\
Examples:
  aftercommit dlq show --broker sqlqueue:orders.db --source orders --consumer billing --id evt-17
  aftercommit dlq show --broker sqlqueue:orders.db --source orders --consumer billing --id evt-17 --raw > body.json";
const REPLAY_EXAMPLES: &str = "\
Examples:
  aftercommit dlq replay --broker sqlqueue:orders.db --source orders --consumer billing --id evt-17
  aftercommit dlq replay --broker sqlqueue:orders.db --source orders --consumer billing --class invariant --database sqlite:billing.db
  aftercommit dlq replay --broker sqlqueue:orders.db --source orders --consumer billing --all --dry-run";
const DISCARD_EXAMPLES: &str = "\
Examples:
  aftercommit dlq discard --broker sqlqueue:orders.db --source orders --consumer billing --id evt-17
  aftercommit dlq discard --broker sqlqueue:orders.db --source orders --consumer billing --class poison --older-than 30d --dry-run";

impl DlqCommand {
    pub(crate) const fn letters(&self) -> &LettersArgs {
        match self {
            Self::List(args) => &args.letters,
            Self::Show(args) => &args.letters,
            Self::Replay(args) => &args.action.letters,
            Self::Discard(args) => &args.letters,
        }
    }

    pub(super) fn notes(&self) -> Vec<String> {
        let broker = url::BROKER.note(self.letters().broker.as_deref());
        let database = match self {
            Self::Replay(args) => url::DATABASE.note(args.database.as_deref()),
            _ => None,
        };
        broker.into_iter().chain(database).collect()
    }
}

/// Selects a consumer's dead letters.
#[derive(Debug, clap::Args)]
pub(crate) struct LettersArgs {
    /// Broker URL, such as `amqp://host:5672` or `sqlqueue:FILE` [env: AFTERCOMMIT_BROKER_URL]
    #[arg(long, value_name = "URL")]
    broker: Option<url::SecretUrl>,
    /// The queue or topic that the consumer reads
    #[arg(long, value_name = "NAME")]
    pub(crate) source: String,
    /// The consumer's name
    #[arg(long, value_name = "NAME")]
    pub(crate) consumer: String,
    /// Only dead letters of this failure class
    #[arg(long, value_enum)]
    class: Option<Class>,
    /// Only dead letters of this event type
    #[arg(long = "type", value_name = "TYPE")]
    event_type: Option<String>,
    /// Only dead letters with this message id, as the consumer resolved it
    #[arg(long, value_name = "ID")]
    id: Option<String>,
    /// Only the dead letter at this position, from `show` or `list --json`; for messages without an id (not on
    /// RabbitMQ)
    #[arg(long, value_name = "POSITION")]
    position: Option<String>,
    /// Only dead letters whose last failure is older than this, such as 2h or 7d
    #[arg(long, value_name = "TIME", value_parser = parse_duration)]
    older_than: Option<Duration>,
    /// Only dead letters whose last failure is newer than this
    #[arg(long, value_name = "TIME", value_parser = parse_duration)]
    newer_than: Option<Duration>,
    /// Idle time after which the scan ends, unless the broker reports more dead letters (tripled before the first one)
    #[arg(long, value_name = "TIME", value_parser = parse_duration, default_value = "1s")]
    pub(crate) wait: Duration,
    /// Maximum number of skipped dead letters to hold before the scan stops
    #[arg(long, value_name = "N", default_value_t = 2000, value_parser = clap::value_parser!(u16).range(1..))]
    pub(crate) look_at: u16,
    /// Print one JSON object, also on failure
    #[arg(long)]
    pub(crate) json: bool,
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
}

impl From<Class> for FailureClass {
    fn from(class: Class) -> Self {
        match class {
            Class::Transient => Self::Transient,
            Class::Poison => Self::Poison,
            Class::Invariant => Self::Invariant,
            Class::Crash => Self::Crash,
        }
    }
}

impl LettersArgs {
    pub(crate) fn broker(&self) -> Result<String, CliError> {
        url::BROKER.required(self.broker.as_deref(), check_broker_url)
    }

    /// Whether the filter names one dead letter, whose absence is then a failure.
    pub(crate) const fn selects_one(&self) -> bool {
        self.id.is_some() || self.position.is_some()
    }

    pub(crate) fn filter(&self) -> Filter {
        let mut filter = Filter::new();
        if let Some(class) = self.class {
            filter = filter.class(class.into());
        }
        if let Some(event_type) = &self.event_type {
            filter = filter.event_type(event_type);
        }
        if let Some(id) = &self.id {
            filter = filter.message_id(id);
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
    pub(crate) letters: LettersArgs,
    /// Maximum number of dead letters to list
    #[arg(long, value_name = "N", default_value_t = 100)]
    pub(crate) limit: usize,
}

#[derive(Debug, clap::Args)]
pub(crate) struct ShowArgs {
    #[command(flatten)]
    pub(crate) letters: LettersArgs,
    /// Write only the raw body to stdout
    #[arg(long, conflicts_with = "json")]
    pub(crate) raw: bool,
}

/// The arguments that `replay` and `discard` share.
#[derive(Debug, clap::Args)]
pub(crate) struct ActionArgs {
    #[command(flatten)]
    pub(crate) letters: LettersArgs,
    /// Select all dead letters; required if no filter is given
    #[arg(long)]
    all: bool,
    /// Maximum number of dead letters to process
    #[arg(long, value_name = "N")]
    limit: Option<usize>,
    /// Print what would be done, and change nothing
    #[arg(long)]
    pub(crate) dry_run: bool,
}

impl ActionArgs {
    /// The filter. Selecting everything requires `--all`.
    pub(crate) fn filter(&self) -> Result<Filter, CliError> {
        let filter = self.letters.filter();
        if filter.is_all() && !self.all {
            let which = "no dead letters selected; pass --id, --class, --type, --position, --older-than, --newer-than or --all";
            return Err(CliError::Usage(which.to_owned()));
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
    /// The consumer's database (`postgres://…` or `sqlite:FILE`), used to skip messages that were already handled [env:
    /// AFTERCOMMIT_DATABASE_URL]
    #[arg(long, value_name = "URL")]
    database: Option<url::SecretUrl>,
    #[command(flatten)]
    pub(crate) store: StoreArgs,
    /// How long the inbox keeps its records; older dead letters are replayed only with --force
    #[arg(long, value_name = "TIME", value_parser = parse_duration, default_value = "7d")]
    pub(crate) retention: Duration,
    /// Discard dead letters whose message was already handled, according to the inbox in --database
    #[arg(long, conflicts_with = "force")]
    pub(crate) discard_handled: bool,
    /// Replay without checking the inbox. A message whose inbox record was pruned may be handled twice
    #[arg(long)]
    pub(crate) force: bool,
}

impl ReplayArgs {
    pub(crate) fn database(&self) -> Result<Option<String>, CliError> {
        url::DATABASE
            .given(self.database.as_deref())?
            .map(|given| given.checked(check_database_url))
            .transpose()
    }
}
