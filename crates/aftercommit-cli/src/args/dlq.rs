//! `dlq` and what can be said to it.

use std::time::Duration;

use aftercommit::FailureClass;
use aftercommit::inbox::letters::Filter;
use aftercommit_diagnostics::{check_broker_url, check_database_url};
use clap::{Subcommand, ValueEnum};

use super::duration::parse_duration;
use super::url;
use crate::error::CliError;

pub(crate) const DLQ_EXAMPLES: &str = "\
Examples:
  aftercommit dlq list --broker amqp://guest:guest@127.0.0.1:25472 --source orders --consumer billing --class poison
  aftercommit dlq show --broker kafka://127.0.0.1:25492 --source orders --consumer billing --id evt-17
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
    /// List letters; they stay where they are
    #[command(after_help = LIST_EXAMPLES)]
    List(ListArgs),
    /// Show all that is known of one letter, with its headers and its body; it stays
    #[command(after_help = SHOW_EXAMPLES)]
    Show(ShowArgs),
    /// Send messages to the consumer that gave them up, and to nobody else; a letter goes once the broker has confirmed that
    #[command(after_help = REPLAY_EXAMPLES)]
    Replay(ReplayArgs),
    /// Throw letters away, and their messages with them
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

/// Whose letters, and which of them.
#[derive(clap::Args)]
pub(crate) struct LettersArgs {
    /// The broker; `sqlqueue:FILE` is a queue in a file [env: AFTERCOMMIT_BROKER_URL]
    #[arg(long, value_name = "URL")]
    broker: Option<String>,
    /// The queue or topic that the consumer reads
    #[arg(long, value_name = "NAME")]
    pub(crate) source: String,
    /// The consumer that gave them up
    #[arg(long, value_name = "NAME")]
    pub(crate) consumer: String,
    /// Only those that failed in this way
    #[arg(long, value_enum)]
    class: Option<Class>,
    /// Only those of this event type
    #[arg(long = "type", value_name = "TYPE")]
    event_type: Option<String>,
    /// Only those of the message with this id, by which the consumer knows it
    #[arg(long, value_name = "ID")]
    id: Option<String>,
    /// Only the one at this place, which `list --json` and `show` say (not on RabbitMQ): for messages without an id
    #[arg(long, value_name = "POSITION")]
    position: Option<String>,
    /// Only those that failed for the last time before this much time, such as 2h or 7d
    #[arg(long, value_name = "TIME", value_parser = parse_duration)]
    older_than: Option<Duration>,
    /// Only those that failed for the last time within this much time
    #[arg(long, value_name = "TIME", value_parser = parse_duration)]
    newer_than: Option<Duration>,
    /// When nothing came for so long and the broker reports no more, all letters count as read. For the first, three times as
    /// long
    #[arg(long, value_name = "TIME", value_parser = parse_duration, default_value = "1s")]
    pub(crate) wait: Duration,
    /// How many letters that stay may be in hand before it gives up looking for more
    #[arg(long, value_name = "N", default_value_t = 2000, value_parser = clap::value_parser!(u16).range(1..))]
    pub(crate) look_at: u16,
    /// Print one JSON object, also when it fails
    #[arg(long)]
    pub(crate) json: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
enum Class {
    /// The attempts were used up
    Transient,
    /// The message cannot be read
    Poison,
    /// Something that must be there is not
    Invariant,
    /// The process died while it was handled, again and again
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
    /// The broker's URL, every part of which was looked at.
    pub(crate) fn broker(&self) -> Result<String, CliError> {
        url::BROKER.required(self.broker.as_deref(), "which broker?", check_broker_url)
    }

    /// Whether one letter is meant, which must be there.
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

impl std::fmt::Debug for LettersArgs {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        // Not the URL: it may have a password in it.
        f.debug_struct("LettersArgs")
            .field("source", &self.source)
            .field("consumer", &self.consumer)
            .finish_non_exhaustive()
    }
}

#[derive(Debug, clap::Args)]
pub(crate) struct ListArgs {
    #[command(flatten)]
    pub(crate) letters: LettersArgs,
    /// The most letters to list
    #[arg(long, value_name = "N", default_value_t = 100)]
    pub(crate) limit: usize,
}

#[derive(Debug, clap::Args)]
pub(crate) struct ShowArgs {
    #[command(flatten)]
    pub(crate) letters: LettersArgs,
    /// Write the bytes of the body to the standard output, and nothing else
    #[arg(long, conflicts_with = "json")]
    pub(crate) raw: bool,
}

/// What `replay` and `discard` share.
#[derive(Debug, clap::Args)]
pub(crate) struct ActionArgs {
    #[command(flatten)]
    pub(crate) letters: LettersArgs,
    /// Needed where nothing says which letters are meant
    #[arg(long)]
    all: bool,
    /// The most letters to do it with
    #[arg(long, value_name = "N")]
    limit: Option<usize>,
    /// Say what would be done, and do nothing
    #[arg(long)]
    pub(crate) dry_run: bool,
}

impl ActionArgs {
    /// Which letters. All of them only if that was said.
    pub(crate) fn filter(&self) -> Result<Filter, CliError> {
        let filter = self.letters.filter();
        if filter.is_all() && !self.all {
            let which = "which letters? say --id, --class, --type, --position, --older-than or --newer-than, or --all for all of them";
            return Err(CliError::Usage(which.to_owned()));
        }
        Ok(match self.limit {
            Some(limit) => filter.limit(limit),
            None => filter,
        })
    }
}

#[derive(clap::Args)]
pub(crate) struct ReplayArgs {
    #[command(flatten)]
    pub(crate) action: ActionArgs,
    /// The consumer's database: its inbox says which messages were handled meanwhile. `postgres://…` or `sqlite:FILE`
    /// [env: AFTERCOMMIT_DATABASE_URL]
    #[arg(long, value_name = "URL")]
    database: Option<String>,
    /// The schema of the inbox's tables (PostgreSQL; default: from the `search_path`)
    #[arg(long, value_name = "NAME")]
    pub(crate) schema: Option<String>,
    /// For how long the inbox remembers what was handled
    #[arg(long, value_name = "TIME", value_parser = parse_duration, default_value = "7d")]
    pub(crate) retention: Duration,
    /// Throw away the letters of messages that were handled meanwhile, such as copies: the inbox of --database says which
    #[arg(long, conflicts_with = "force")]
    pub(crate) discard_handled: bool,
    /// Replay also what the inbox speaks against. What it has forgotten may be handled twice
    #[arg(long)]
    pub(crate) force: bool,
}

impl ReplayArgs {
    /// The URL of the consumer's database, if somebody says it and a look at it finds nothing.
    pub(crate) fn database(&self) -> Result<Option<String>, CliError> {
        url::DATABASE
            .given(self.database.as_deref())?
            .map(|given| given.checked(check_database_url))
            .transpose()
    }
}

impl std::fmt::Debug for ReplayArgs {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        // Not the URL: it may have a password in it.
        f.debug_struct("ReplayArgs")
            .field("act", &self.action)
            .field("force", &self.force)
            .finish_non_exhaustive()
    }
}
