//! The outbox in an operator's hands.

mod action;
mod format;
mod inspect;
mod report;

use aftercommit::core::StoreError;
use tokio_util::sync::CancellationToken;

use crate::args::outbox::OutboxCommand;
use crate::database::{Database, Owner};
use crate::error::CliError;
use crate::interrupt::{self, stoppable};
use crate::relay::TABLES;

const FINISHING: &str = "finishing the events in hand";
const MISSING: &str = "there is no such event";
const OWNER: Owner = Owner { name: "the outbox's database", remedy: TABLES };

pub(crate) async fn run(command: &OutboxCommand) -> Result<u8, CliError> {
    // Ended at any point, it leaves each event as it was or as it was to be.
    stoppable(FINISHING, async |stop| {
        let (filter, events) = (command.filter()?, command.events());
        let url = events.database()?;
        let opened = Database::open(&url, events.schema.as_deref(), OWNER);
        let database = unless_stopped(stop, opened).await?;
        let outbox = &*database.outbox();
        let done = match command {
            OutboxCommand::List(args) => inspect::list(args, &filter, outbox, stop).await,
            OutboxCommand::Show(args) => inspect::show(args, outbox, stop).await,
            OutboxCommand::Stats(args) => inspect::stats(args, &filter, outbox, stop).await,
            OutboxCommand::Retry(args) => {
                action::run(action::Act::Retry, &args.act, filter, outbox, stop).await
            }
            OutboxCommand::Discard(args) => {
                action::run(action::Act::Discard, args, filter, outbox, stop).await
            }
        };
        database.close().await;
        done
    })
    .await
}

async fn unless_stopped<T>(
    stop: &CancellationToken,
    doing: impl Future<Output = Result<T, CliError>>,
) -> Result<T, CliError> {
    interrupt::unless_stopped(stop, "the database", doing).await
}

/// For `map_err`.
fn failed(error: StoreError) -> CliError {
    const AGAIN: &str = "nothing is lost: run it again";
    let remedy = if error.is_retryable() { AGAIN } else { TABLES };
    CliError::new(error, Some(remedy))
}
