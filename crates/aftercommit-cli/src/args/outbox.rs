//! `outbox` and what can be said to it.

use std::time::Duration;

use aftercommit::outbox::admin::{Filter, Status};
use aftercommit_diagnostics::check_database_url;
use clap::{Subcommand, ValueEnum};

use super::duration::parse_duration;
use super::url;
use crate::error::CliError;

const EXAMPLES: &str = "\
Examples:
  aftercommit outbox stats --database postgres://aftercommit@127.0.0.1:25432/aftercommit
  aftercommit outbox list --database sqlite:shop.db --status failed
  aftercommit outbox retry --database sqlite:shop.db --destination orders.events";
const LIST_EXAMPLES: &str = "\
Examples:
  aftercommit outbox list --database sqlite:shop.db
  aftercommit outbox list --database sqlite:shop.db --status published --aggregate order-17 --json";
const SHOW_EXAMPLES: &str = "\
Examples:
  aftercommit outbox show --database sqlite:shop.db --id evt-17
  aftercommit outbox show --database sqlite:shop.db --id evt-17 --raw > body.json";
const RETRY_EXAMPLES: &str = "\
Examples:
  aftercommit outbox retry --database sqlite:shop.db --id evt-17
  aftercommit outbox retry --database sqlite:shop.db --all --dry-run
  aftercommit outbox retry --database sqlite:shop.db --destination orders.events --pending";
const DISCARD_EXAMPLES: &str = "\
Examples:
  aftercommit outbox discard --database sqlite:shop.db --id evt-17
  aftercommit outbox discard --database sqlite:shop.db --type order.tested --older-than 30d --dry-run";
const STATS_EXAMPLES: &str = "\
Examples:
  aftercommit outbox stats --database sqlite:shop.db
  aftercommit outbox stats --database sqlite:shop.db --status published --newer-than 1h --json";

#[derive(Debug, clap::Args)]
#[command(after_help = EXAMPLES)]
pub(crate) struct OutboxArgs {
    #[command(subcommand)]
    pub(crate) command: OutboxCommand,
}

#[derive(Debug, Subcommand)]
pub(crate) enum OutboxCommand {
    /// List events that have not left, those that failed first
    #[command(after_help = LIST_EXAMPLES)]
    List(ListArgs),
    /// Show all that is known of one event, with its headers and its body
    #[command(after_help = SHOW_EXAMPLES)]
    Show(ShowArgs),
    /// Have failed events sent again, at once and with all their attempts
    #[command(after_help = RETRY_EXAMPLES)]
    Retry(RetryArgs),
    /// Throw failed events away: nobody will ever get them, and what waits behind them goes ahead
    #[command(after_help = DISCARD_EXAMPLES)]
    Discard(ActionArgs),
    /// Count events by destination and status
    #[command(after_help = STATS_EXAMPLES)]
    Stats(StatsArgs),
}

impl OutboxCommand {
    pub(crate) const fn events(&self) -> &EventsArgs {
        match self {
            Self::List(args) => &args.events,
            Self::Show(args) => &args.events,
            Self::Retry(args) => &args.action.events,
            Self::Discard(args) => &args.events,
            Self::Stats(args) => &args.events,
        }
    }

    /// Which events; an error where nobody says which are to be changed.
    pub(crate) fn filter(&self) -> Result<Filter, CliError> {
        match self {
            Self::List(args) => Ok(args.filter.filter(args.status.map(Into::into))),
            Self::Stats(args) => Ok(args.filter.filter(args.status.map(Into::into))),
            Self::Show(_) => Ok(Filter::default()),
            Self::Retry(args) => args.action.filter(args.pending.then_some(Status::Pending)),
            Self::Discard(args) => args.filter(None),
        }
    }

    pub(super) fn notes(&self) -> Vec<String> {
        url::DATABASE.note(self.events().database.as_deref()).into_iter().collect()
    }
}

/// Where the outbox is.
#[derive(clap::Args)]
pub(crate) struct EventsArgs {
    /// Where the outbox is: `postgres://user:password@host:port/database` or `sqlite:FILE` [env: AFTERCOMMIT_DATABASE_URL]
    #[arg(long, value_name = "URL")]
    database: Option<String>,
    /// The schema of the outbox's table (PostgreSQL; default: from the `search_path`)
    #[arg(long, value_name = "NAME")]
    pub(crate) schema: Option<String>,
    /// Print one JSON object, also when it fails
    #[arg(long)]
    pub(crate) json: bool,
}

impl EventsArgs {
    /// The database's URL, if a look at it finds nothing.
    pub(crate) fn database(&self) -> Result<String, CliError> {
        url::DATABASE.required(self.database.as_deref(), "which database?", check_database_url)
    }
}

impl std::fmt::Debug for EventsArgs {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        // Not the URL: it may have a password in it.
        f.debug_struct("EventsArgs").field("schema", &self.schema).finish_non_exhaustive()
    }
}

/// Which events.
#[derive(Debug, clap::Args)]
pub(crate) struct FilterArgs {
    /// Only the one with this id, whatever became of it
    #[arg(long, value_name = "ID")]
    pub(crate) id: Option<String>,
    /// Only those for this exchange or topic
    #[arg(long, value_name = "NAME")]
    destination: Option<String>,
    /// Only those of this event type
    #[arg(long = "type", value_name = "TYPE")]
    event_type: Option<String>,
    /// Only those of this aggregate
    #[arg(long, value_name = "ID")]
    aggregate: Option<String>,
    /// Only those that happened before this much time, such as 2h or 7d
    #[arg(long, value_name = "TIME", value_parser = parse_duration)]
    older_than: Option<Duration>,
    /// Only those that happened within this much time
    #[arg(long, value_name = "TIME", value_parser = parse_duration)]
    newer_than: Option<Duration>,
}

impl FilterArgs {
    fn filter(&self, status: Option<Status>) -> Filter {
        let mut filter = Filter::default();
        filter.id.clone_from(&self.id);
        filter.status = status;
        filter.destination.clone_from(&self.destination);
        filter.event_type.clone_from(&self.event_type);
        filter.aggregate_id.clone_from(&self.aggregate);
        filter.older_than = self.older_than;
        filter.newer_than = self.newer_than;
        filter
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
enum StatusName {
    /// It leaves by itself
    Pending,
    /// A relay holds it
    Processing,
    /// The broker has it. These may be very many
    Published,
    /// It was given up, and waits for somebody
    Failed,
}

impl From<StatusName> for Status {
    fn from(name: StatusName) -> Self {
        match name {
            StatusName::Pending => Self::Pending,
            StatusName::Processing => Self::Processing,
            StatusName::Published => Self::Published,
            StatusName::Failed => Self::Failed,
        }
    }
}

#[derive(Debug, clap::Args)]
pub(crate) struct ListArgs {
    #[command(flatten)]
    pub(crate) events: EventsArgs,
    #[command(flatten)]
    filter: FilterArgs,
    /// Only those that this became of; all but the published ones if nothing is said
    #[arg(long, value_enum)]
    status: Option<StatusName>,
    /// The most events to list
    #[arg(long, value_name = "N", default_value_t = 100)]
    pub(crate) limit: usize,
}

#[derive(Debug, clap::Args)]
pub(crate) struct ShowArgs {
    #[command(flatten)]
    pub(crate) events: EventsArgs,
    /// Which event
    #[arg(long, value_name = "ID")]
    pub(crate) id: String,
    /// Write the bytes of the body to the standard output, and nothing else
    #[arg(long, conflicts_with = "json")]
    pub(crate) raw: bool,
}

#[derive(Debug, clap::Args)]
pub(crate) struct StatsArgs {
    #[command(flatten)]
    pub(crate) events: EventsArgs,
    #[command(flatten)]
    filter: FilterArgs,
    /// Only those that this became of; all but the published ones if nothing is said
    #[arg(long, value_enum)]
    status: Option<StatusName>,
}

/// What `retry` and `discard` share.
#[derive(Debug, clap::Args)]
pub(crate) struct ActionArgs {
    #[command(flatten)]
    pub(crate) events: EventsArgs,
    #[command(flatten)]
    pub(crate) filter: FilterArgs,
    /// Needed where nothing says which events are meant
    #[arg(long)]
    all: bool,
    /// The most events to do it with
    #[arg(long, value_name = "N")]
    pub(crate) limit: Option<usize>,
    /// Say what would be done, and do nothing
    #[arg(long)]
    pub(crate) dry_run: bool,
}

impl ActionArgs {
    /// Which events. All that failed only if that was said.
    fn filter(&self, status: Option<Status>) -> Result<Filter, CliError> {
        let filter = self.filter.filter(status);
        if self.filter.filter(None) == Filter::default() && !self.all {
            let which = "which events? say --id, --destination, --type, --aggregate, --older-than or --newer-than, or --all for all of them";
            return Err(CliError::Usage(which.to_owned()));
        }
        Ok(filter)
    }
}

#[derive(Debug, clap::Args)]
pub(crate) struct RetryArgs {
    #[command(flatten)]
    pub(crate) action: ActionArgs,
    /// In place of failed events those that are pending: they need not wait for their next attempt then
    #[arg(long)]
    pending: bool,
}
