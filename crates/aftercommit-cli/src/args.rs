//! The command line.

mod dlq;
mod duration;
pub(crate) mod inbox;
mod lab;
pub(crate) mod outbox;
mod relay;
mod url;

use aftercommit_diagnostics::check_database_url;
use clap::{Parser, Subcommand};

pub(crate) use dlq::{ActionArgs, DlqArgs, DlqCommand, LettersArgs, ListArgs, ReplayArgs, ShowArgs};
pub(crate) use inbox::{InboxArgs, InboxCommand, ReconcileArgs};
pub(crate) use lab::{DemoArgs, Experiment, LabArgs, Order};
use outbox::OutboxArgs;

use crate::error::CliError;
pub(crate) use duration::{format_age, format_duration};
pub(crate) use relay::RelayArgs;

const EXIT_CODES: &str = "\
Exit codes:
  0    all is as it must be
  1    the promise was broken, or an assertion failed (a counter-experiment always fails); `dlq` or `outbox` did not do
       all it was told; `inbox reconcile` found a difference; `inbox show` found no such message
  2    the command line, or a variable that stands for a part of it, is wrong
  3    it could not be run: a server, a file or a feature of this build is missing
  4    a counter-experiment passed: the experiment proves nothing
  130  interrupted; what it had made was removed, or is named";

/// A consumer core for every broker: the business write and the inbox record commit in one transaction, then the broker
/// is told.
#[derive(Debug, Parser)]
#[command(name = "aftercommit", version, after_help = EXIT_CODES, arg_required_else_help = true)]
pub(crate) struct Args {
    #[command(subcommand)]
    pub(crate) command: Command,
}

#[derive(Debug, Subcommand)]
pub(crate) enum Command {
    /// Send 1,000 orders, 200 of them twice, through four crashes of the consumer, and count
    Demo(DemoArgs),
    /// Run a crash experiment against a real product and print an evidence card
    Lab(LabArgs),
    /// Make or update the tables of inbox and outbox in a database
    Migrate(MigrateArgs),
    /// Send the events of an outbox to a broker, until it is ended
    Relay(RelayArgs),
    /// Look at the dead letters of a consumer, send them to it again, or throw them away
    Dlq(Box<DlqArgs>),
    /// Look at the events of an outbox, have those that failed sent again, or throw them away
    Outbox(Box<OutboxArgs>),
    /// Inspect or prune an inbox, or compare two services' databases
    Inbox(Box<InboxArgs>),
    /// Print a completion script for a shell
    #[command(
        after_help = "Example:\n  aftercommit completions bash > ~/.local/share/bash-completion/completions/aftercommit"
    )]
    Completions {
        /// Which shell
        shell: clap_complete::Shell,
    },
    /// A process of a run; started by `demo` and `lab`.
    #[command(hide = true)]
    Role,
}

impl Command {
    /// Whether the answer is to be one JSON object.
    pub(crate) const fn json(&self) -> bool {
        match self {
            Self::Demo(args) => args.run.json,
            Self::Lab(args) => args.run.json,
            Self::Dlq(args) => args.command.letters().json,
            Self::Outbox(args) => args.command.events().json,
            Self::Inbox(args) => match &args.command {
                InboxCommand::Records(command) => command.records().json,
                InboxCommand::Reconcile(args) => args.json,
            },
            _ => false,
        }
    }

    /// What a reader of an error must know and does not see on the command line.
    pub(crate) fn notes(&self) -> Vec<String> {
        match self {
            Self::Demo(args) => args.run.notes(),
            Self::Lab(args) => args.run.notes(),
            Self::Migrate(args) => url::DATABASE.note(args.database.as_deref()).into_iter().collect(),
            Self::Relay(args) => args.notes(),
            Self::Dlq(args) => args.command.notes(),
            Self::Outbox(args) => args.command.notes(),
            Self::Inbox(args) => match &args.command {
                InboxCommand::Records(command) => command.records().notes(),
                InboxCommand::Reconcile(args) => args.notes(),
            },
            _ => Vec::new(),
        }
    }
}

pub(crate) const MIGRATE_EXAMPLES: &str = "\
Examples:
  aftercommit migrate --database postgres://aftercommit@127.0.0.1:25432/aftercommit --schema inventory
  aftercommit migrate --database sqlite:inventory.db";

#[derive(clap::Args)]
#[command(after_help = MIGRATE_EXAMPLES)]
pub(crate) struct MigrateArgs {
    /// The database: `postgres://user:password@host:port/database` or `sqlite:FILE` [env: AFTERCOMMIT_DATABASE_URL]
    #[arg(long, value_name = "URL")]
    database: Option<String>,
    /// The schema of the tables, made if it is missing (PostgreSQL; default: from the `search_path`)
    #[arg(long, value_name = "NAME")]
    pub(crate) schema: Option<String>,
}

impl MigrateArgs {
    /// The database's URL, if a look at it finds nothing.
    pub(crate) fn database(&self) -> Result<String, CliError> {
        url::DATABASE.required(self.database.as_deref(), "which database?", check_database_url)
    }
}

impl std::fmt::Debug for MigrateArgs {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        // Not the URL: it may have a password in it.
        f.debug_struct("MigrateArgs").field("schema", &self.schema).finish_non_exhaustive()
    }
}

#[cfg(test)]
mod tests;
