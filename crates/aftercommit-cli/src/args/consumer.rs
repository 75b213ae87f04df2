//! The arguments of `consumer`.

use std::time::Duration;

use aftercommit::core::ConsumerName;
use clap::Subcommand;

use super::duration::parse_duration;
use super::{ConnectionArgs, StoreArgs};

const EXAMPLES: &str = "\
Examples:
  aftercommit consumer list --database postgres://app@localhost/shop
  aftercommit consumer pause --database sqlite:stock.db --consumer billing --reason \"schema change\" --wait 2m
  aftercommit consumer resume --config stock.toml";

#[derive(Debug, clap::Args)]
#[command(after_help = EXAMPLES)]
pub(crate) struct ConsumerArgs {
    #[command(subcommand)]
    pub(crate) command: ConsumerCommand,
}

#[derive(Debug, Subcommand)]
pub(crate) enum ConsumerCommand {
    /// Show each instance's state, lag and last error, and the reasons for pauses
    #[command(after_help = EXAMPLES)]
    List(TargetArgs),
    /// Pause all instances of a consumer, including those that start later
    #[command(after_help = EXAMPLES)]
    Pause(PauseArgs),
    /// End a consumer's pause
    #[command(after_help = EXAMPLES)]
    Resume(TargetArgs),
}

impl ConsumerCommand {
    pub(crate) const fn target(&self) -> &TargetArgs {
        match self {
            Self::List(target) | Self::Resume(target) | Self::Pause(PauseArgs { target, .. }) => target,
        }
    }
}

#[derive(Debug, clap::Args)]
pub(crate) struct TargetArgs {
    #[command(flatten)]
    pub(crate) connection: ConnectionArgs,
    #[command(flatten)]
    pub(crate) store: StoreArgs,
    /// The consumer (default: the config file's, else for `list` all)
    #[arg(long, value_name = "NAME", value_parser = |name: &str| ConsumerName::new(name))]
    pub(crate) consumer: Option<ConsumerName>,
    /// Print one JSON object, also on failure
    #[arg(long)]
    pub(crate) json: bool,
}

#[derive(Debug, clap::Args)]
pub(crate) struct PauseArgs {
    #[command(flatten)]
    pub(crate) target: TargetArgs,
    /// Why it is paused, for `list` and the instances' logs
    #[arg(long, value_name = "TEXT")]
    pub(crate) reason: Option<String>,
    /// Wait up to this long, such as 2m, until every responsive instance has finished its messages in flight
    #[arg(long, value_name = "DURATION", value_parser = parse_duration)]
    pub(crate) wait: Option<Duration>,
    /// Accept a name that the database does not know, as before a first deploy
    #[arg(long)]
    pub(crate) force: bool,
}
