//! The inbox's handle, and the state that its clones and sessions share.

use std::path::PathBuf;
use std::sync::{Arc, OnceLock};

use aftercommit_core::{Fault, StoreError};
use sqlx::sqlite::SqlitePool;

use super::file::DatabaseFile;
use super::options::SqliteInboxOptions;
use super::statements::Statements;
use super::{fault, sequence_sql};
use crate::lease;
use crate::names::Tables;
use crate::sharing::Sharing;

/// A transactional inbox in an SQLite file. Cheap to clone.
///
/// All stores that one process opens on a file share a write lock, so their transactions run one at a time.
///
/// ```no_run
/// use aftercommit_sql::{SqliteInbox, SqliteInboxOptions};
///
/// # async fn example() -> Result<(), aftercommit_core::BoxError> {
/// let inbox = SqliteInbox::open("shop.db", SqliteInboxOptions::default()).await?;
/// inbox.migrate().await?;
/// let outbox = inbox.outbox(); // for handlers that publish events
/// # Ok(()) }
/// ```
#[derive(Clone)]
pub struct SqliteInbox(pub(super) Arc<Shared>);

pub(super) struct Shared {
    /// Dropped before the pool, whose address identifies it.
    pub(super) sharing: Arc<Sharing>,
    pub(super) pool: SqlitePool,
    pub(super) options: SqliteInboxOptions,
    pub(super) sql: Statements,
    pub(super) sequences: sequence_sql::Statements,
    pub(super) leases: lease::Statements,
    pub(super) tables: Tables,
    pub(super) db_file: OnceLock<Arc<DatabaseFile>>,
}

impl Shared {
    /// The pool's file, for error messages.
    pub(super) fn file(&self) -> PathBuf {
        self.pool.connect_options().get_filename().to_owned()
    }

    pub(super) fn unavailable(&self, call: &'static str, source: sqlx::Error) -> StoreError {
        fault::error(&self.file(), Fault::Unavailable, call, source)
    }
}
