//! Opens existing databases for the operator commands. Nothing is created here.

#[cfg(any(feature = "sqlqueue", feature = "sqlite"))]
use std::path::Path;
#[cfg(feature = "postgres")]
use std::time::Duration;

use aftercommit::inbox::InboxAdmin;
use aftercommit::outbox::OutboxAdmin;
#[cfg(feature = "postgres")]
use aftercommit::sql::{PgInbox, PgInboxOptions};
#[cfg(feature = "sqlite")]
use aftercommit::sql::{SqliteInbox, SqliteInboxOptions, sqlite_file};

use crate::error::CliError;

/// Generous, because a query may scan millions of rows and the operator can interrupt it.
#[cfg(feature = "postgres")]
const STATEMENT_TIMEOUT: Duration = Duration::from_secs(600);

/// Opened with `allow_unsafe_commit`: commit durability is checked by the service that owns the database.
pub(crate) enum Database {
    #[cfg(feature = "postgres")]
    Postgres(PgInbox),
    #[cfg(feature = "sqlite")]
    Sqlite(SqliteInbox),
}

/// How errors name a database, and their fallback advice.
#[derive(Clone, Copy)]
pub(crate) struct DatabaseLabel {
    pub(crate) name: &'static str,
    pub(crate) advice: &'static str,
}

impl Database {
    pub(crate) async fn open(
        url: &str,
        schema: Option<&str>,
        label: DatabaseLabel,
    ) -> Result<Self, CliError> {
        if url.starts_with("sqlite:") {
            sqlite(url, schema, label).await
        } else {
            postgres(url, schema, label).await
        }
    }

    pub(crate) const fn inbox(&self) -> &dyn InboxAdmin {
        match *self {
            #[cfg(feature = "postgres")]
            Self::Postgres(ref inbox) => inbox,
            #[cfg(feature = "sqlite")]
            Self::Sqlite(ref inbox) => inbox,
        }
    }

    pub(crate) fn outbox(&self) -> Box<dyn OutboxAdmin> {
        match *self {
            #[cfg(feature = "postgres")]
            Self::Postgres(ref inbox) => Box::new(inbox.outbox()),
            #[cfg(feature = "sqlite")]
            Self::Sqlite(ref inbox) => Box::new(inbox.outbox()),
        }
    }

    pub(crate) async fn close(self) {
        match self {
            #[cfg(feature = "postgres")]
            Self::Postgres(inbox) => inbox.pool().close().await,
            // Closing the last connection removes the write-ahead log.
            #[cfg(feature = "sqlite")]
            Self::Sqlite(inbox) => inbox.pool().close().await,
        }
    }
}

#[cfg(any(feature = "sqlqueue", feature = "sqlite"))]
pub(crate) fn require_file(path: &Path) -> Result<(), CliError> {
    if path.exists() {
        return Ok(());
    }
    Err(CliError::failed(format!("file {} does not exist", path.display()), "check the path in the URL"))
}

#[cfg(feature = "sqlite")]
pub(crate) fn reject_schema(schema: Option<&str>) -> Result<(), CliError> {
    match schema {
        Some(_) => Err(CliError::Usage("SQLite has no schemas; omit --schema".to_owned())),
        None => Ok(()),
    }
}

#[cfg(feature = "postgres")]
pub(crate) fn postgres_options(schema: Option<&str>) -> Result<PgInboxOptions, CliError> {
    Ok(match schema {
        Some(schema) => PgInboxOptions::default().schema(schema)?,
        None => PgInboxOptions::default(),
    })
}

#[cfg(feature = "postgres")]
async fn postgres(url: &str, schema: Option<&str>, label: DatabaseLabel) -> Result<Database, CliError> {
    let options = postgres_options(schema)?.allow_unsafe_commit(true).statement_timeout(STATEMENT_TIMEOUT)?;
    let inbox = PgInbox::connect_with(url, options).await;
    inbox
        .map(Database::Postgres)
        .map_err(CliError::context_or(format!("failed to connect to {}", label.name), label.advice))
}

#[cfg(feature = "sqlite")]
async fn sqlite(url: &str, schema: Option<&str>, label: DatabaseLabel) -> Result<Database, CliError> {
    reject_schema(schema)?;
    let path = sqlite_file(url)?;
    require_file(&path)?;
    let inbox = SqliteInbox::open(path, SqliteInboxOptions::default().allow_unsafe_commit(true)).await;
    inbox
        .map(Database::Sqlite)
        .map_err(CliError::context_or(format!("failed to open {}", label.name), label.advice))
}

#[cfg(not(feature = "postgres"))]
async fn postgres(_: &str, _: Option<&str>, _: DatabaseLabel) -> Result<Database, CliError> {
    Err(CliError::NotCompiled(vec!["postgres"]))
}

#[cfg(not(feature = "sqlite"))]
async fn sqlite(_: &str, _: Option<&str>, _: DatabaseLabel) -> Result<Database, CliError> {
    Err(CliError::NotCompiled(vec!["sqlite"]))
}
