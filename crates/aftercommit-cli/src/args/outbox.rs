//! The arguments of `outbox`.

use std::time::Duration;

use aftercommit::outbox::admin::{OutboxFilter, Status};
use aftercommit_diagnostics::command::CommandError;
use clap::{Subcommand, ValueEnum};

use super::DatabaseArgs;
use super::duration::parse_duration;

const EXAMPLES: &str = "\
Examples:
  aftercommit outbox stats --database postgres://app@localhost/shop
  aftercommit outbox list --config stock.toml --status failed
  aftercommit outbox retry --database sqlite:shop.db --destination orders.events";
const LIST_EXAMPLES: &str = "\
Examples:
  aftercommit outbox list --database sqlite:shop.db
  aftercommit outbox list --database sqlite:shop.db --status published --aggregate order-17 --json
  aftercommit outbox list --database sqlite:shop.db --scheduled";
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
  aftercommit outbox discard --database sqlite:shop.db --type order.tested --older-than 30d --dry-run
  aftercommit outbox discard --database sqlite:shop.db --type order.tested --pending";
const CANCEL_EXAMPLES: &str = "\
Examples:
  aftercommit outbox cancel --database sqlite:shop.db --id order-7-expired
  aftercommit outbox cancel --database sqlite:shop.db --type order.expired --dry-run";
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
    /// List unpublished events, failed ones first and scheduled ones last
    #[command(after_help = LIST_EXAMPLES)]
    List(ListArgs),
    /// Show one event with its headers and body
    #[command(after_help = SHOW_EXAMPLES)]
    Show(ShowArgs),
    /// Make failed events due now, with their attempts reset
    #[command(after_help = RETRY_EXAMPLES)]
    Retry(RetryArgs),
    /// Delete failed events permanently, which unblocks later events of their aggregates
    #[command(after_help = DISCARD_EXAMPLES)]
    Discard(DiscardArgs),
    /// Delete scheduled events permanently, unless a relay has already moved them to the outbox
    #[command(after_help = CANCEL_EXAMPLES)]
    Cancel(ActionArgs),
    /// Count events by destination and status
    #[command(after_help = STATS_EXAMPLES)]
    Stats(StatsArgs),
}

impl OutboxCommand {
    pub(crate) const fn events(&self) -> &DatabaseArgs {
        match self {
            Self::List(args) => &args.events,
            Self::Show(args) => &args.events,
            Self::Retry(args) => &args.action.events,
            Self::Discard(args) => &args.action.events,
            Self::Cancel(args) => &args.events,
            Self::Stats(args) => &args.events,
        }
    }

    pub(crate) const fn events_mut(&mut self) -> &mut DatabaseArgs {
        match self {
            Self::List(args) => &mut args.events,
            Self::Show(args) => &mut args.events,
            Self::Retry(args) => &mut args.action.events,
            Self::Discard(args) => &mut args.action.events,
            Self::Cancel(args) => &mut args.events,
            Self::Stats(args) => &mut args.events,
        }
    }

    /// The filter. Fails if a change has neither a filter nor `--all`.
    pub(crate) fn filter(&self) -> Result<OutboxFilter, CommandError> {
        match self {
            Self::List(args) => Ok(args.filter.filter(args.status.map(Into::into))),
            Self::Stats(args) => Ok(args.filter.filter(args.status.map(Into::into))),
            Self::Cancel(args) => args.filter(None),
            Self::Show(_) => Ok(OutboxFilter::default()),
            Self::Retry(args) => args.action.filter(args.pending.then_some(Status::Pending)),
            Self::Discard(args) => args.action.filter(args.pending.then_some(Status::Pending)),
        }
    }
}

#[derive(Debug, clap::Args)]
pub(crate) struct FilterArgs {
    /// Only the event with this id, in any status
    #[arg(long, value_name = "ID")]
    pub(crate) id: Option<String>,
    /// Only events for this exchange or topic
    #[arg(long, value_name = "NAME")]
    destination: Option<String>,
    /// Only events of this type
    #[arg(long = "type", value_name = "TYPE")]
    event_type: Option<String>,
    /// Only events of this aggregate
    #[arg(long, value_name = "ID")]
    aggregate: Option<String>,
    /// Only events that occurred longer ago than this, such as 2h or 7d
    #[arg(long, value_name = "TIME", value_parser = parse_duration)]
    older_than: Option<Duration>,
    /// Only events that occurred within this time
    #[arg(long, value_name = "TIME", value_parser = parse_duration)]
    newer_than: Option<Duration>,
}

impl FilterArgs {
    fn filter(&self, status: Option<Status>) -> OutboxFilter {
        let mut filter = OutboxFilter::default();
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
    /// Waiting to be published
    Pending,
    /// Claimed by a relay
    Processing,
    /// Confirmed by the broker; there may be very many
    Published,
    /// No longer retried; waiting for `retry` or `discard`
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
    pub(crate) events: DatabaseArgs,
    #[command(flatten)]
    filter: FilterArgs,
    /// Only events in this status (default: all but published)
    #[arg(long, value_enum)]
    status: Option<StatusName>,
    /// Only scheduled events, soonest first
    #[arg(long, conflicts_with = "status")]
    pub(crate) scheduled: bool,
    /// Maximum number of events to list
    #[arg(long, value_name = "N", default_value_t = 100)]
    pub(crate) limit: usize,
}

#[derive(Debug, clap::Args)]
pub(crate) struct ShowArgs {
    #[command(flatten)]
    pub(crate) events: DatabaseArgs,
    /// The event id
    #[arg(long, value_name = "ID")]
    pub(crate) id: String,
    /// Write only the raw body to stdout
    #[arg(long, conflicts_with = "json")]
    pub(crate) raw: bool,
}

#[derive(Debug, clap::Args)]
pub(crate) struct StatsArgs {
    #[command(flatten)]
    pub(crate) events: DatabaseArgs,
    #[command(flatten)]
    filter: FilterArgs,
    /// Only events in this status (default: all but published)
    #[arg(long, value_enum)]
    status: Option<StatusName>,
}

/// The arguments that `retry`, `discard` and `cancel` share.
#[derive(Debug, clap::Args)]
pub(crate) struct ActionArgs {
    #[command(flatten)]
    pub(crate) events: DatabaseArgs,
    #[command(flatten)]
    pub(crate) filter: FilterArgs,
    /// Select all events; required if no filter is given
    #[arg(long)]
    all: bool,
    /// Maximum number of events to process
    #[arg(long, value_name = "N")]
    pub(crate) limit: Option<usize>,
    /// Print what would be done, and change nothing
    #[arg(long)]
    pub(crate) dry_run: bool,
}

impl ActionArgs {
    fn filter(&self, status: Option<Status>) -> Result<OutboxFilter, CommandError> {
        let filter = self.filter.filter(status);
        if self.filter.filter(None) == OutboxFilter::default() && !self.all {
            let which = "no events selected; pass --id, --destination, --type, --aggregate, --older-than, --newer-than or --all";
            return Err(CommandError::Usage(which.to_owned()));
        }
        Ok(filter)
    }
}

#[derive(Debug, clap::Args)]
pub(crate) struct RetryArgs {
    #[command(flatten)]
    pub(crate) action: ActionArgs,
    /// Select pending events instead of failed ones, and skip their backoff
    #[arg(long)]
    pending: bool,
}

#[derive(Debug, clap::Args)]
pub(crate) struct DiscardArgs {
    #[command(flatten)]
    pub(crate) action: ActionArgs,
    /// Select pending events instead of failed ones, whether or not a relay has tried to publish them
    #[arg(long)]
    pub(crate) pending: bool,
}
