//! SQLite: each run has its own file, in its temporary directory.

use aftercommit::sql::driver::sqlite_file;
use aftercommit::sql::sqlx::{self, SqliteConnection};
use aftercommit::sql::{SqliteInbox, SqliteInboxOptions};
use aftercommit::{Consumer, Failure, Handled, Handler, Message};
use aftercommit_diagnostics::command::CommandError;

use super::common::{RECORD, impl_run_database};
use crate::context::{CONSUMER, RunContext};
use crate::error::doing;
use crate::order::id_of;

pub(super) struct Sqlite {
    store: SqliteInbox,
}

pub(super) async fn open(ctx: &RunContext) -> Result<Sqlite, CommandError> {
    let path = sqlite_file(&ctx.database).map_err(doing("finding the run's SQLite file"))?;
    let store = SqliteInbox::open(&path, SqliteInboxOptions::default()).await;
    let what = format!("opening the SQLite file {}", path.display());
    Ok(Sqlite { store: store.map_err(doing(what))? })
}

impl Sqlite {
    const VERSION: &str = "SELECT sqlite_version()";

    /// The harness has already created the directory.
    async fn create_storage(&self) -> Result<(), CommandError> {
        Ok(())
    }

    async fn remove_storage(&self) -> Result<(), CommandError> {
        self.store.pool().close().await;
        Ok(())
    }

    /// The file is deleted with the temporary directory.
    const fn storage_resources(_: &Self) -> Vec<crate::resource::Resource> {
        Vec::new()
    }
}

impl_run_database!(Sqlite, SqliteInbox, SqliteConnection, ["$1", "$2"], "bigint", RECORD);
