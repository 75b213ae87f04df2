//! SQLite.

use aftercommit::core::StoreError;
use aftercommit::sql::SqliteInbox;
use aftercommit::sql::driver::sqlite_file;
use aftercommit_diagnostics::DatabaseKind;
use aftercommit_diagnostics::command::CommandError;
use async_trait::async_trait;

use super::backend::{Backend, Facts};
use super::{Purpose, require_file};
use crate::args::StoreArgs;

const FACTS: Facts = Facts {
    kind: DatabaseKind::Sqlite,
    // An integer primary key gets the row id.
    columns: "SELECT printf('\"%w\"', $1), name, printf('\"%w\"', name), lower(type), NOT \"notnull\" AND NOT pk, \
        dflt_value IS NOT NULL OR pk AND upper(type) = 'INTEGER', pk > 0, false FROM pragma_table_info($1)",
    has_table: "SELECT count(*) > 0 FROM sqlite_master WHERE name = $2",
    // A connection that is opened read-only creates the files of the write-ahead log and cannot remove them.
    read_only: "PRAGMA query_only = 1",
    key_bytes: "CAST(CAST(k AS TEXT) AS BLOB)",
    failover: None,
};

pub(super) async fn connect(
    purpose: Purpose,
    url: &str,
    store: &StoreArgs,
) -> Result<Result<SqliteInbox, StoreError>, CommandError> {
    let (options, path) = (store.sqlite(purpose)?, sqlite_file(url)?);
    if purpose != Purpose::Migrate {
        require_file(&path)?;
    }
    Ok(match purpose {
        Purpose::Service | Purpose::Migrate => SqliteInbox::open(path, options).await,
        Purpose::Check | Purpose::Operator => SqliteInbox::open_existing(path, options).await,
    })
}

#[async_trait]
impl Backend for SqliteInbox {
    fn facts(&self) -> &'static Facts {
        &FACTS
    }

    fn address(&self) -> String {
        self.pool().connect_options().get_filename().display().to_string()
    }

    async fn schema_name(&self) -> Result<String, StoreError> {
        Ok("main".to_owned())
    }

    async fn lock_holders(&self) -> String {
        format!("another program has a transaction open in {}; end that transaction", self.address())
    }
}
