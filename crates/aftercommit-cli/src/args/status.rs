//! The arguments of `status`.

use clap::Subcommand;

use super::DatabaseArgs;

const EXAMPLES: &str = "\
Examples:
  aftercommit status --database postgres://app@localhost/shop
  aftercommit status --config stock.toml --json
  aftercommit status acknowledge --config stock.toml --consumer inventory

It exits with 1 for a critical finding or a warning, and otherwise with 3 if the database or a table could not be read.";

#[derive(Debug, clap::Args)]
#[command(after_help = EXAMPLES, args_conflicts_with_subcommands = true)]
pub(crate) struct StatusArgs {
    #[command(subcommand)]
    pub(crate) command: Option<StatusCommand>,
    /// Show only this consumer's findings (default: those of all consumers and the outbox)
    #[arg(long, value_name = "NAME")]
    pub(crate) consumer: Option<String>,
    #[command(flatten)]
    target: DatabaseArgs,
}

#[derive(Debug, Subcommand)]
pub(crate) enum StatusCommand {
    /// Acknowledge possible losses: messages deleted before they were read, replaced sources and gaps in a mirror. The audit log keeps them
    #[command(after_help = EXAMPLES)]
    Acknowledge {
        /// The consumer
        #[arg(long, value_name = "NAME")]
        consumer: String,
        #[command(flatten)]
        target: DatabaseArgs,
    },
    /// Forget the relays that are not running, so that a retired outbox is no longer reported
    #[command(
        after_help = "Example:\n  aftercommit status forget-relays --database postgres://app@localhost/shop"
    )]
    ForgetRelays(DatabaseArgs),
    /// Forget a recurring event that was removed, so that it is no longer reported as overdue
    #[command(
        after_help = "Example:\n  aftercommit status forget-recurring --database postgres://app@localhost/shop --name nightly"
    )]
    ForgetRecurring {
        /// The recurring event
        #[arg(long, value_name = "NAME")]
        name: String,
        #[command(flatten)]
        target: DatabaseArgs,
    },
}

impl StatusArgs {
    pub(crate) const fn target(&self) -> &DatabaseArgs {
        match &self.command {
            Some(
                StatusCommand::Acknowledge { target, .. }
                | StatusCommand::ForgetRecurring { target, .. }
                | StatusCommand::ForgetRelays(target),
            ) => target,
            None => &self.target,
        }
    }
}
