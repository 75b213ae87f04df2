//! What the commands need from a database beyond its store.

use aftercommit::core::StoreError;
use aftercommit_diagnostics::DatabaseKind;
use async_trait::async_trait;

pub(crate) struct Facts {
    pub(crate) kind: DatabaseKind,
    /// The query for `init` that lists the columns of the table whose name is its parameter.
    pub(crate) columns: &'static str,
    /// The query whether a table exists. Its parameters are the names of the schema and the table.
    pub(crate) has_table: &'static str,
    /// The statement after which a connection refuses writes.
    pub(crate) read_only: &'static str,
    /// The text of the column `k`, as UTF-8 bytes.
    pub(crate) key_bytes: &'static str,
    /// What a failover can lose, and the fix; `None` if there is no server.
    pub(crate) failover: Option<[&'static str; 2]>,
}

#[async_trait]
pub(crate) trait Backend: Sync {
    fn facts(&self) -> &'static Facts;

    /// Where the database is, without credentials.
    fn address(&self) -> String;

    /// The server's host and port; `None` if there is no server.
    fn host(&self) -> Option<(String, u16)> {
        None
    }

    /// The schema that has the inbox tables, or in which a migration will create them.
    async fn schema_name(&self) -> Result<String, StoreError>;

    /// Describes who holds the lock that a migration waits for, and how to end that.
    async fn lock_holders(&self) -> String;
}
