//! The command-line arguments. The doc comments on commands and fields are the `--help` texts.

mod audit;
mod connection;
mod console;
mod consume;
pub(crate) mod consumer;
mod dlq;
mod doctor;
mod duration;
mod erase;
pub(crate) mod inbox;
mod init;
mod lab;
mod migrate;
pub(crate) mod mirror;
pub(crate) mod outbox;
mod publish;
mod relay;
mod service;
pub(crate) mod status;
mod store;
pub(crate) mod url;

use clap::{Parser, Subcommand};

pub(crate) use audit::AuditArgs;
pub(crate) use connection::{ConnectionArgs, DatabaseArgs};
pub(crate) use console::ConsoleArgs;
pub(crate) use consume::{ConsumeArgs, SampleArgs};
pub(crate) use dlq::{
    ActionArgs, DeadLetterArgs, DlqArgs, DlqCommand, FilteredCommand, ListArgs, MoveArgs, ReplayArgs,
    SelectionArgs, ShowArgs, StatsArgs, TransferArgs,
};
pub(crate) use doctor::DoctorArgs;
pub(crate) use duration::{format_age, format_duration, parse_duration};
pub(crate) use erase::EraseArgs;
pub(crate) use inbox::{InboxArgs, InboxCommand, ReconcileArgs};
pub(crate) use init::InitArgs;
pub(crate) use lab::{DemoArgs, Experiment, LabArgs, Order};
pub(crate) use migrate::MigrateArgs;
use outbox::OutboxArgs;
pub(crate) use publish::PublishArgs;
pub(crate) use relay::{RelayArgs, RelaySettings};
pub(crate) use service::{LogFormat, ServiceArgs};
pub(crate) use store::StoreArgs;

const EXIT_CODES: &str = "\
Exit codes:
  0    success
  1    the guarantee was broken or an assertion failed (expected with --counter); `dlq` or `outbox` did not process every
       selected message; `inbox reconcile` or `mirror verify` found a difference; `show` found no such message; `doctor` or
       `mirror check` found a risk; `status` has a finding; `consumer pause --wait` timed out; a sample of `consume --try` failed;
       `erase` found unhandled messages
  2    invalid arguments, environment variables, config file or input
  3    the command could not run: a server, file or build feature is unavailable
  4    a counter-experiment passed, so the experiment proves nothing
  130  interrupted; anything that was created and not removed is listed";

/// Operate and test the aftercommit transactional inbox and outbox
#[derive(Debug, Parser)]
#[command(name = "aftercommit", version, after_help = EXIT_CODES, arg_required_else_help = true)]
pub(crate) struct Args {
    #[command(subcommand)]
    pub(crate) command: Command,
}

#[derive(Debug, Subcommand)]
pub(crate) enum Command {
    /// Process 1,000 orders, 200 of them sent twice, through four consumer crashes and count the results
    Demo(DemoArgs),
    /// Run a crash experiment against a real broker and print an evidence card
    Lab(LabArgs),
    /// Create or upgrade the inbox and outbox tables
    Migrate(MigrateArgs),
    /// Write a config file for `consume` from a sample message and a table
    Init(InitArgs),
    /// Handle each message exactly once, with a config file's SQL or by posting it to an application, until stopped
    Consume(Box<ConsumeArgs>),
    /// Check a mirror's original and connector, or compare its copy with the original
    Mirror(Box<mirror::MirrorArgs>),
    /// Show what needs attention, since when, and the command that fixes it
    Status(Box<status::StatusArgs>),
    /// List running consumers, and pause or resume them
    Consumer(Box<consumer::ConsumerArgs>),
    /// Serve a web console to find why messages failed, replay them, and pause consumers
    Console(Box<ConsoleArgs>),
    /// List who replayed, discarded, paused or changed what, the newest first
    Audit(AuditArgs),
    /// Publish each line of a JSON Lines file as a message, and wait for the broker's confirmations
    Publish(PublishArgs),
    /// Check a broker, a database and a retention for settings that can lose messages, without changing anything
    Doctor(DoctorArgs),
    /// Publish outbox events to a broker until stopped
    Relay(Box<RelayArgs>),
    /// Inspect, replay, discard, export or import dead letters
    Dlq(Box<DlqArgs>),
    /// Inspect outbox events, retry or discard failed ones, and cancel scheduled ones
    Outbox(Box<OutboxArgs>),
    /// Inspect or prune an inbox, or compare two services' databases
    Inbox(Box<InboxArgs>),
    /// Delete the messages of one key or aggregate from all tables, for example a customer's personal data
    Erase(Box<EraseArgs>),
    /// Print a shell completion script
    #[command(
        after_help = "Example:\n  aftercommit completions bash > ~/.local/share/bash-completion/completions/aftercommit"
    )]
    Completions {
        /// The shell to generate the script for
        shell: clap_complete::Shell,
    },
    /// Run as a child process of `demo` or `lab`
    #[command(hide = true)]
    Role,
}

impl Command {
    /// Whether `--json` was given.
    pub(crate) const fn json(&self) -> bool {
        match self {
            Self::Demo(args) => args.run.json,
            Self::Lab(args) => args.run.json,
            Self::Consumer(args) => args.command.target().json,
            Self::Status(args) => args.target().json,
            Self::Audit(args) => args.json,
            Self::Erase(args) => args.target.json,
            Self::Publish(args) => args.json,
            Self::Doctor(args) => args.json,
            Self::Mirror(args) => args.command.tables().json,
            Self::Dlq(args) => args.command.json(),
            Self::Outbox(args) => args.command.events().json,
            Self::Inbox(args) => match &args.command {
                InboxCommand::Records(command) => command.records().json,
                InboxCommand::Reconcile(args) => args.json,
            },
            _ => false,
        }
    }

    /// The options of a command that runs until it is stopped.
    pub(crate) const fn service(&self) -> Option<&ServiceArgs> {
        match self {
            Self::Consume(args) => Some(&args.service),
            Self::Relay(args) => Some(&args.service),
            _ => None,
        }
    }

    /// Notes for an error report that name the URLs taken from environment variables.
    pub(crate) fn notes(&self) -> Vec<String> {
        match self {
            Self::Demo(args) => args.run.notes(),
            Self::Lab(args) => args.run.notes(),
            Self::Migrate(args) if args.print.is_none() => args.connection().notes(),
            Self::Init(args) => args.connection.notes(),
            Self::Relay(args) => args.notes(),
            Self::Dlq(args) => args.command.notes(),
            Self::Outbox(args) => args.command.events().connection.notes(),
            Self::Audit(args) => args.connection.notes(),
            Self::Erase(args) => args.target.connection.notes_with_broker(args.broker.as_deref()),
            Self::Consumer(args) => args.command.target().connection.notes(),
            Self::Inbox(args) => match &args.command {
                InboxCommand::Records(command) => command.records().connection.notes(),
                InboxCommand::Reconcile(args) => args.notes(),
            },
            _ => Vec::new(),
        }
    }
}

#[cfg(test)]
mod tests;
