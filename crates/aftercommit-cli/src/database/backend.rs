//! What the commands need from a database beyond its store.

use aftercommit::core::StoreError;
use aftercommit::sql::sqlx;
use aftercommit_diagnostics::DatabaseKind;
use async_trait::async_trait;

pub(crate) struct Facts {
    pub(crate) kind: DatabaseKind,
    /// The query for `init` that lists the columns of the table whose name is its parameter.
    pub(crate) columns: &'static str,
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

    /// Where the inbox tables are, such as `the schema shop`.
    async fn location(&self) -> Result<String, StoreError>;

    /// The newest version in this table of migrations; 0 if it is empty, `None` if it is missing. The store has validated the name.
    async fn version(&self, table: &str) -> Result<Option<i32>, sqlx::Error>;

    /// What to tell the user if statements would run in another time zone than the server's.
    async fn time_zone_warning(&self) -> Result<Option<String>, sqlx::Error> {
        Ok(None)
    }

    /// Describes who holds the lock that a migration waits for, and how to end that.
    async fn lock_holders(&self) -> String;
}
