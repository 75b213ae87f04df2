//! Opens the database of an operator command, and runs its startup check.

use aftercommit::admin::Admin;
use aftercommit::core::StoreError;
use aftercommit::inbox::driver::admin::Role;
use aftercommit_diagnostics::command::CommandError;
use tokio_util::sync::CancellationToken;

use super::{Database, DatabaseLabel, Purpose};
use crate::args::StoreArgs;
use crate::interrupt::{stoppable, unless_stopped};

/// A command's database, and what the command needs in it.
pub(crate) struct Access<'a> {
    pub(crate) url: &'a str,
    pub(crate) store: &'a StoreArgs,
    pub(crate) label: DatabaseLabel,
    pub(crate) role: Role,
    /// Adds the command's advice to the error of the startup check.
    pub(crate) failed: fn(StoreError) -> CommandError,
}

impl Access<'_> {
    /// The caller closes the database, unless this fails.
    pub(crate) async fn open(
        &self,
        purpose: Purpose,
        stop: &CancellationToken,
    ) -> Result<(Database, Admin), CommandError> {
        let opening = Database::open_for(purpose, self.url, self.store, self.label);
        let database = unless_stopped(stop, "the database", opening).await?;
        let admin = unless_stopped(stop, "the database", database.admin_for(self.role, self.failed)).await;
        database.close_on_error(admin).await
    }

    /// Opens the database, runs a [`stoppable`] operation, and closes the database.
    pub(crate) async fn run(
        &self,
        on_interrupt: &'static str,
        operation: impl AsyncFnOnce(&Admin, &CancellationToken) -> Result<u8, CommandError>,
    ) -> Result<u8, CommandError> {
        stoppable(on_interrupt, async move |stop| {
            let (database, admin) = self.open(Purpose::Operator, stop).await?;
            let done = operation(&admin, stop).await;
            database.close().await;
            done
        })
        .await
    }
}
