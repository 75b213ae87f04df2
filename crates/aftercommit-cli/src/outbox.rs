//! The `outbox` commands.

mod action;
mod format;
mod inspect;
mod report;
mod scheduled;

use aftercommit::admin::driver::EventAction;
use aftercommit::core::StoreError;
use aftercommit::inbox::driver::admin::Role;
use aftercommit_diagnostics::command::CommandError;

use crate::args::outbox::OutboxCommand;
use crate::database::{Access, DatabaseLabel};
use crate::relay::TABLES_ADVICE;

const ON_INTERRUPT: &str = "finishing the current batch";
const NOT_FOUND: &str = "event not found";
const LABEL: DatabaseLabel = DatabaseLabel { name: "the outbox's database", advice: TABLES_ADVICE };

pub(crate) async fn run(mut command: OutboxCommand) -> Result<u8, CommandError> {
    let filter = command.filter()?;
    let url = command.events_mut().resolve()?;
    let command = &command;
    let store = &command.events().store;
    let access = Access { url: &url, store, label: LABEL, role: role(command), failed };
    // Safe to abort at any point, because each event changes atomically.
    access
        .run(ON_INTERRUPT, async |admin, stop| {
            let outbox = admin.outbox();
            match command {
                OutboxCommand::List(args) => inspect::list(args, &filter, outbox, stop).await,
                OutboxCommand::Show(args) => inspect::show(args, outbox, stop).await,
                OutboxCommand::Stats(args) => inspect::stats(args, &filter, outbox, stop).await,
                OutboxCommand::Retry(args) => {
                    action::run(EventAction::Retry, &args.action, filter, admin, stop).await
                }
                OutboxCommand::Cancel(args) => {
                    action::run(EventAction::Cancel, args, filter, admin, stop).await
                }
                OutboxCommand::Discard(args) => {
                    let action =
                        if args.pending { EventAction::DiscardPending } else { EventAction::Discard };
                    action::run(action, &args.action, filter, admin, stop).await
                }
            }
        })
        .await
}

const fn role(command: &OutboxCommand) -> Role {
    let action = match command {
        OutboxCommand::List(_) | OutboxCommand::Show(_) | OutboxCommand::Stats(_) => return Role::Reader,
        OutboxCommand::Retry(args) => &args.action,
        OutboxCommand::Cancel(args) => args,
        OutboxCommand::Discard(args) => &args.action,
    };
    if action.dry_run { Role::Reader } else { Role::Operator }
}

fn failed(error: StoreError) -> CommandError {
    const RETRY_ADVICE: &str = "nothing is lost; run the command again";
    let advice = if error.is_retryable() { RETRY_ADVICE } else { TABLES_ADVICE };
    CommandError::new(error, Some(advice))
}
