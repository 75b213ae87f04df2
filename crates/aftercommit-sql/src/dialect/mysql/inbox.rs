//! The inbox's handle, and the state that its clones and sessions share.

use std::sync::Arc;

use sqlx::mysql::MySqlPool;

use super::options::MySqlInboxOptions;
use super::statements::Statements;
use crate::names::Tables;
use crate::sharing::Sharing;

/// A transactional inbox in MySQL or MariaDB. Cheap to clone.
///
/// A handler runs in a plain transaction, or [on request](MySqlInboxOptions::plain_transactions) in a one-phase XA transaction. A failed
/// statement undoes only itself, unless the server rolls the transaction back, as it does after a deadlock. Then the store commits
/// nothing, even if the handler ignores the error.
///
/// ```no_run
/// use aftercommit_sql::MySqlInbox;
///
/// # async fn example() -> Result<(), aftercommit_core::BoxError> {
/// let inbox = MySqlInbox::connect("mysql://app@localhost/shop").await?;
/// inbox.migrate().await?;
/// let outbox = inbox.outbox(); // for handlers that publish events
/// # Ok(()) }
/// ```
#[derive(Clone)]
#[non_exhaustive]
pub struct MySqlInbox(pub(super) Arc<Shared>);

pub(super) struct Shared {
    /// Dropped before the pool, whose address identifies it.
    pub(super) sharing: Arc<Sharing>,
    pub(super) pool: MySqlPool,
    pub(super) options: MySqlInboxOptions,
    /// `None` if each connection selects its database after connecting.
    pub(super) schema: Option<String>,
    pub(super) tables: Tables,
    pub(super) sql: Statements,
}

impl Shared {
    /// An expression for the name of the tables' database, in a transaction of the store.
    pub(super) fn schema_sql(&self) -> String {
        // With a binary string, MariaDB would open the tables of every database to search the information schema.
        let literal = |name: &String| format!("'{}'", name.replace('\\', r"\\").replace('\'', "''"));
        self.schema.as_ref().map_or_else(|| "database()".to_owned(), literal)
    }

    /// An expression for the name of a lock on these tables. It may have at most 64 characters.
    pub(super) fn lock_name(&self, purpose: &str) -> String {
        format!(
            "sha2(concat('aftercommit {purpose} {} ', {}), 256)",
            self.options.prefix.as_str(),
            self.schema_sql()
        )
    }
}
