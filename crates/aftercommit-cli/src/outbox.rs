//! The outbox in an operator's hands.

mod action;
mod format;
mod inspect;
mod report;

use aftercommit::core::StoreError;
use tokio_util::sync::CancellationToken;

use crate::args::outbox::OutboxCommand;
use crate::database::{Database, DatabaseLabel};
use crate::error::CliError;
use crate::interrupt::{self, stoppable};
use crate::relay::TABLES_ADVICE;

const ON_INTERRUPT: &str = "finishing the events in hand";
const NOT_FOUND: &str = "there is no such event";
const LABEL: DatabaseLabel = DatabaseLabel { name: "the outbox's database", advice: TABLES_ADVICE };

pub(crate) async fn run(command: &OutboxCommand) -> Result<u8, CliError> {
    // Ended at any point, it leaves each event as it was or as it was to be.
    stoppable(ON_INTERRUPT, async |stop| {
        let (filter, events) = (command.filter()?, command.events());
        let url = events.database()?;
        let opened = Database::open(&url, events.schema.as_deref(), LABEL);
        let database = unless_stopped(stop, opened).await?;
        let outbox = &*database.outbox();
        let done = match command {
            OutboxCommand::List(args) => inspect::list(args, &filter, outbox, stop).await,
            OutboxCommand::Show(args) => inspect::show(args, outbox, stop).await,
            OutboxCommand::Stats(args) => inspect::stats(args, &filter, outbox, stop).await,
            OutboxCommand::Retry(args) => {
                action::run(action::Action::Retry, &args.action, filter, outbox, stop).await
            }
            OutboxCommand::Discard(args) => {
                action::run(action::Action::Discard, args, filter, outbox, stop).await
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
    const RETRY_ADVICE: &str = "nothing is lost: run it again";
    let advice = if error.is_retryable() { RETRY_ADVICE } else { TABLES_ADVICE };
    CliError::new(error, Some(advice))
}
