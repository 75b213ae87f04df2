//! The `dlq` commands.

mod action;
mod end;
pub(crate) mod format;
mod inbox;
mod inspect;
mod order;
mod report;
mod stats;
mod stored;
mod target;
mod transfer;
mod unread;

use aftercommit::core::{BrokerError, StoreError};
use aftercommit::inbox::dead_letters::DeadLetterError;
use aftercommit::inbox::driver::admin::Role;
use aftercommit_diagnostics::command::CommandError;

use self::target::Target;
use crate::args::{DlqCommand, FilteredCommand};
use crate::inbox::error::TABLES_ADVICE;
use crate::interrupt::stoppable;

const ON_INTERRUPT: &str = "finishing the current dead letters";
const NOT_FOUND: &str = "dead letter not found";

pub(crate) async fn run(command: DlqCommand) -> Result<u8, CommandError> {
    // Safe to abort at any point: at worst, a dead letter that was already replayed or imported remains queued.
    stoppable(ON_INTERRUPT, async |stop| {
        let command = match &command {
            DlqCommand::Filtered(command) => &**command,
            DlqCommand::Move(args) => return stored::move_messages(args, stop).await,
        };
        let target = &Target::new(command.letters(), role(command), stop).await?;
        match command {
            FilteredCommand::Stats(args) => stats::run(args, target).await,
            FilteredCommand::List(args) => inspect::list(args, target).await,
            FilteredCommand::Show(args) => inspect::show(args, target).await,
            FilteredCommand::Replay(args) => action::replay(args, target).await,
            FilteredCommand::Discard(args) => action::discard(args, target).await,
            FilteredCommand::Export(args) => transfer::export(args, target).await,
            FilteredCommand::Import(args) => transfer::import(args, target).await,
            FilteredCommand::DeadLetter(args) => stored::dead_letter(args, target).await,
        }
    })
    .await
}

const fn role(command: &FilteredCommand) -> Role {
    let changes = match command {
        FilteredCommand::Stats(_)
        | FilteredCommand::List(_)
        | FilteredCommand::Show(_)
        | FilteredCommand::Export(_) => false,
        FilteredCommand::Replay(args) => !args.action.dry_run,
        FilteredCommand::Discard(args) => !args.dry_run,
        FilteredCommand::Import(_) | FilteredCommand::DeadLetter(_) => true,
    };
    if changes { Role::Operator } else { Role::Reader }
}

const NAMES_ADVICE: &str = "check that --source and --consumer match the consumer's subscription; only a consumer with failures \
    at the broker has a dead-letter queue, so for any other pass its --database or --config";
const STALLED_ADVICE: &str = "nothing is lost; check for a quota on this client, another reader of these dead letters or an \
    open transaction, then run the command again (a --wait above 60s waits longer)";
const RETRY_ADVICE: &str = "nothing is lost; fix the cause, then run the command again";

fn failed(error: DeadLetterError) -> CommandError {
    let advice = match &error {
        DeadLetterError::Broker(BrokerError::Topology { .. }) => NAMES_ADVICE,
        DeadLetterError::Store(error) if !error.is_retryable() => TABLES_ADVICE,
        DeadLetterError::Stalled { .. } => STALLED_ADVICE,
        _ => RETRY_ADVICE,
    };
    CommandError::new(error, Some(advice))
}

/// For an error of the failure table.
fn store_failed(error: StoreError) -> CommandError {
    const ADVICE: &str = "check the database, the schema (--schema NAME) and the role's privileges on inbox_failures, which \
        `aftercommit migrate` creates; for dead letters at a broker, pass --broker, --source and --consumer";
    let advice = if error.is_retryable() { RETRY_ADVICE } else { ADVICE };
    CommandError::new(error, Some(advice))
}
