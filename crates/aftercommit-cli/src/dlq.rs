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

use std::time::Duration;

use aftercommit::core::{BrokerError, StoreError};
use aftercommit::inbox::driver::admin::Role;
use aftercommit::inbox::letters::LettersError;
use aftercommit_diagnostics::command::CommandError;

use self::target::Target;
use crate::args::{DlqCommand, LettersCommand};
use crate::inbox::error::TABLES_ADVICE;
use crate::interrupt::stoppable;

const ON_INTERRUPT: &str = "finishing the current dead letters";
const NOT_FOUND: &str = "dead letter not found";
const PROGRESS_INTERVAL: Duration = Duration::from_secs(3);

pub(crate) async fn run(command: DlqCommand) -> Result<u8, CommandError> {
    // Safe to abort at any point: at worst, a dead letter that was already replayed or imported remains queued.
    stoppable(ON_INTERRUPT, async |stop| {
        let command = match &command {
            DlqCommand::Letters(command) => &**command,
            DlqCommand::Move(args) => return stored::move_messages(args, stop).await,
        };
        let target = &Target::new(command.letters(), role(command), stop).await?;
        match command {
            LettersCommand::Stats(args) => stats::run(args, target).await,
            LettersCommand::List(args) => inspect::list(args, target).await,
            LettersCommand::Show(args) => inspect::show(args, target).await,
            LettersCommand::Replay(args) => action::replay(args, target).await,
            LettersCommand::Discard(args) => action::discard(args, target).await,
            LettersCommand::Export(args) => transfer::export(args, target).await,
            LettersCommand::Import(args) => transfer::import(args, target).await,
            LettersCommand::DeadLetter(args) => stored::dead_letter(args, target).await,
        }
    })
    .await
}

const fn role(command: &LettersCommand) -> Role {
    let changes = match command {
        LettersCommand::Stats(_)
        | LettersCommand::List(_)
        | LettersCommand::Show(_)
        | LettersCommand::Export(_) => false,
        LettersCommand::Replay(args) => !args.action.dry_run,
        LettersCommand::Discard(args) => !args.dry_run,
        LettersCommand::Import(_) | LettersCommand::DeadLetter(_) => true,
    };
    if changes { Role::Operator } else { Role::Reader }
}

const NAMES_ADVICE: &str = "check that --source and --consumer match the consumer's subscription; its dead-letter queue is \
    created when the subscription is declared, unless it has failures in the database (--failures database)";
const STALLED_ADVICE: &str = "nothing is lost; check for a quota on this client, another reader of these dead letters or an \
    open transaction, then run the command again (a --wait above 60s waits longer)";
const RETRY_ADVICE: &str = "nothing is lost; fix the cause, then run the command again";

fn failed(error: LettersError) -> CommandError {
    let advice = match &error {
        LettersError::Broker(BrokerError::Topology { .. }) => NAMES_ADVICE,
        LettersError::Store(error) if !error.is_retryable() => TABLES_ADVICE,
        LettersError::Stalled { .. } => STALLED_ADVICE,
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
