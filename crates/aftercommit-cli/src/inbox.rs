//! `inbox list`, `show`, `stats`, `prune` and `forget`.

mod entries;
pub(crate) mod error;
mod forget;
mod prune;
mod show;
mod stats;

use aftercommit::core::StoreError;
use aftercommit::inbox::driver::admin::Role;
use aftercommit_diagnostics::command::CommandError;
use tokio_util::sync::CancellationToken;

use self::error::{LABEL, failed};
use crate::args::inbox::RecordsCommand;
use crate::consumer::known;
use crate::database::Access;
use crate::interrupt::unless_stopped;

pub(crate) async fn run(mut command: RecordsCommand) -> Result<u8, CommandError> {
    let url = command.resolve()?;
    let command = &command;
    let records = command.records();
    let access = Access { url: &url, store: &records.store, label: LABEL, role: role(command), failed };
    access
        .run("finishing the current batch", async |admin, stop| {
            known::warn(admin, records.consumer(), stop).await?;
            let inbox = admin.inbox();
            match command {
                RecordsCommand::List(args) => entries::list(args, inbox, stop).await,
                RecordsCommand::Show(args) => show::run(args, admin, stop).await,
                RecordsCommand::Stats(args) => stats::run(args, inbox, stop).await,
                RecordsCommand::Prune(args) => prune::run(args, admin, stop).await,
                RecordsCommand::Forget(args) => {
                    unless_stopped(stop, "the database", forget::run(args, admin, stop)).await
                }
            }
        })
        .await
}

const fn role(command: &RecordsCommand) -> Role {
    match command {
        RecordsCommand::Prune(args) if !args.dry_run => Role::Operator,
        RecordsCommand::Forget(_) => Role::Operator,
        _ => Role::Reader,
    }
}

/// Runs a query that may read the whole inbox.
async fn read<T>(
    stop: &CancellationToken,
    query: impl Future<Output = Result<T, StoreError>>,
) -> Result<T, CommandError> {
    unless_stopped(stop, "the database to read the inbox", async { query.await.map_err(failed) }).await
}
