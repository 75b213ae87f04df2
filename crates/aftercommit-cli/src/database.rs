//! Opens existing databases. Nothing is created here.

#[cfg(any(feature = "sqlqueue", feature = "sqlite"))]
use std::path::Path;
use std::time::Duration;

use aftercommit::admin::Admin;
use aftercommit::core::{ConsumerName, StoreError};
use aftercommit::inbox::InboxStore as _;
#[cfg(feature = "postgres")]
use aftercommit::sql::PgInbox;
#[cfg(feature = "sqlite")]
use aftercommit::sql::{SqliteInbox, sqlite_file};
use aftercommit_diagnostics::{Advice, describe};

use crate::args::StoreArgs;
use crate::error::CliError;

/// Generous, because a query may scan millions of rows and the operator can interrupt it.
#[cfg(feature = "postgres")]
const STATEMENT_TIMEOUT: Duration = Duration::from_secs(600);

const CLOSE_TIMEOUT: Duration = Duration::from_secs(5);

/// What a database is opened for.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Purpose {
    /// `relay`, `consume` or `dlq import`. Only this switches an SQLite file to WAL mode and needs durable commits.
    Service,
    /// Checking what a service would find.
    Check,
    /// An operator command. It names no statements, so that it works behind any pooler.
    Operator,
}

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

impl DatabaseLabel {
    /// For a command that has only one database.
    pub(crate) const ONLY: Self = Self { name: "the database", advice: "check the database URL" };
}

impl Database {
    pub(crate) async fn open(url: &str, store: &StoreArgs, label: DatabaseLabel) -> Result<Self, CliError> {
        Self::open_for(Purpose::Operator, url, store, label).await
    }

    pub(crate) async fn open_for(
        purpose: Purpose,
        url: &str,
        store: &StoreArgs,
        label: DatabaseLabel,
    ) -> Result<Self, CliError> {
        if url.starts_with("sqlite:") {
            sqlite(purpose, url, store, label).await
        } else {
            postgres(purpose, url, store, label).await
        }
    }

    pub(crate) fn admin(&self) -> Result<Admin, CliError> {
        let admin: Result<Admin, StoreError> = match *self {
            #[cfg(feature = "postgres")]
            Self::Postgres(ref inbox) => Admin::new(inbox.clone(), inbox.outbox()),
            #[cfg(feature = "sqlite")]
            Self::Sqlite(ref inbox) => Admin::new(inbox.clone(), inbox.outbox()),
        };
        let admin = admin.map_err(|error| CliError::new(error, None))?;
        Ok(admin.explain_with(|error| {
            (describe(error), Some(Advice::of(Some(error), Some("")).text).filter(|text| !text.is_empty()))
        }))
    }

    /// Where it is, without credentials.
    #[cfg(feature = "console")]
    pub(crate) fn name(&self) -> String {
        match *self {
            #[cfg(feature = "postgres")]
            Self::Postgres(ref inbox) => {
                let options = inbox.pool().connect_options();
                let database = options.get_database().unwrap_or_else(|| options.get_username());
                format!("{database} on {}:{}", options.get_host(), options.get_port())
            }
            #[cfg(feature = "sqlite")]
            Self::Sqlite(ref inbox) => inbox.pool().connect_options().get_filename().display().to_string(),
        }
    }

    pub(crate) async fn is_empty_for(&self, consumer: &ConsumerName) -> Result<bool, StoreError> {
        match *self {
            #[cfg(feature = "postgres")]
            Self::Postgres(ref inbox) => inbox.is_empty_for(consumer).await,
            #[cfg(feature = "sqlite")]
            Self::Sqlite(ref inbox) => inbox.is_empty_for(consumer).await,
        }
    }

    /// Gives up after a few seconds, because closing waits for every connection that is still in use.
    pub(crate) async fn close(self) {
        let _ = tokio::time::timeout(CLOSE_TIMEOUT, self.close_pool()).await;
    }

    async fn close_pool(self) {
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

#[cfg(feature = "postgres")]
async fn postgres(
    purpose: Purpose,
    url: &str,
    store: &StoreArgs,
    label: DatabaseLabel,
) -> Result<Database, CliError> {
    let options = store.postgres()?;
    let options = match purpose {
        Purpose::Service => options,
        Purpose::Check => options.allow_unsafe_commit(true),
        Purpose::Operator => options
            .statement_timeout(store.statement_timeout.unwrap_or(STATEMENT_TIMEOUT))?
            .allow_unsafe_commit(true)
            .named_statements(false),
    };
    let inbox = PgInbox::connect_with(url, options).await;
    inbox
        .map(Database::Postgres)
        .map_err(CliError::context_or(format!("failed to connect to {}", label.name), label.advice))
}

#[cfg(feature = "sqlite")]
async fn sqlite(
    purpose: Purpose,
    url: &str,
    store: &StoreArgs,
    label: DatabaseLabel,
) -> Result<Database, CliError> {
    let options = store.sqlite()?;
    let path = sqlite_file(url)?;
    require_file(&path)?;
    let inbox = match purpose {
        Purpose::Service => SqliteInbox::open(path, options).await,
        Purpose::Check | Purpose::Operator => {
            SqliteInbox::open_existing(path, options.allow_unsafe_commit(true)).await
        }
    };
    inbox
        .map(Database::Sqlite)
        .map_err(CliError::context_or(format!("failed to open {}", label.name), label.advice))
}

#[cfg(not(feature = "postgres"))]
async fn postgres(_: Purpose, _: &str, _: &StoreArgs, _: DatabaseLabel) -> Result<Database, CliError> {
    Err(CliError::NotCompiled(vec!["postgres"]))
}

#[cfg(not(feature = "sqlite"))]
async fn sqlite(_: Purpose, _: &str, _: &StoreArgs, _: DatabaseLabel) -> Result<Database, CliError> {
    Err(CliError::NotCompiled(vec!["sqlite"]))
}

/// Connecting would create a queue in a file whose name is mistyped, or that belongs to another application.
#[cfg(feature = "sqlqueue")]
pub(crate) async fn require_queue_file(url: &str) -> Result<(), CliError> {
    use aftercommit::sqlqueue::{Config, SqlQueue};
    if !url.starts_with("sqlqueue:") {
        return Ok(());
    }
    let config = Config::new(url)?;
    require_file(config.path())?;
    if SqlQueue::exists(&config).await.map_err(CliError::context("failed to connect to the broker"))? {
        return Ok(());
    }
    Err(CliError::failed(
        format!("file {} is not a queue file", config.path().display()),
        "check the path in the URL",
    ))
}

#[cfg(not(feature = "sqlqueue"))]
pub(crate) async fn require_queue_file(_: &str) -> Result<(), CliError> {
    Ok(())
}
