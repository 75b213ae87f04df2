//! Chooses the database by its URL, and opens it. What differs between the databases is behind [`Backend`].

mod access;
#[cfg(feature = "_database")]
mod backend;
#[cfg(feature = "mysql")]
mod mysql;
#[cfg(feature = "postgres")]
mod postgres;
#[cfg(feature = "sqlite")]
mod sqlite;

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use aftercommit::Broker;
use aftercommit::admin::Admin;
use aftercommit::core::StoreError;
use aftercommit::inbox::InboxStore as _;
use aftercommit::inbox::driver::admin::Role;
use aftercommit_diagnostics::command::CommandError;
use aftercommit_diagnostics::{Advice, DatabaseKind, describe};

pub(crate) use self::access::Access;
#[cfg(feature = "_database")]
use self::backend::Backend;
use crate::args::StoreArgs;

const CLOSE_TIMEOUT: Duration = Duration::from_secs(5);

/// The features of which a command that opens a database needs one.
#[cfg(not(feature = "_database"))]
pub(crate) const FEATURES: [&str; 3] = ["postgres", "mysql", "sqlite"];

/// What a database is opened for.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Purpose {
    /// `relay`, `consume` or `dlq import`. It switches an SQLite file to WAL mode and needs durable commits.
    Service,
    /// Like a service, except that it creates a missing SQLite file and names no statements.
    Migrate,
    /// Checking what a service would find.
    Check,
    /// An operator command. It names no statements, so that it works behind any pooler.
    Operator,
}

pub(crate) enum Database {
    #[cfg(feature = "postgres")]
    Postgres(aftercommit::sql::PgInbox),
    #[cfg(feature = "mysql")]
    MySql(aftercommit::sql::MySqlInbox),
    #[cfg(feature = "sqlite")]
    Sqlite(aftercommit::sql::SqliteInbox),
}

/// Evaluates `$body` with a reference to the store of a `&Database`. It is compiled once for each database, so keep it short.
macro_rules! with_store {
    ($database:expr, |$store:ident| $body:expr) => {
        match *$database {
            #[cfg(feature = "postgres")]
            $crate::database::Database::Postgres(ref $store) => $body,
            #[cfg(feature = "mysql")]
            $crate::database::Database::MySql(ref $store) => $body,
            #[cfg(feature = "sqlite")]
            $crate::database::Database::Sqlite(ref $store) => $body,
        }
    };
}
pub(crate) use with_store;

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
    pub(crate) async fn open(
        url: &str,
        store: &StoreArgs,
        label: DatabaseLabel,
    ) -> Result<Self, CommandError> {
        Self::open_for(Purpose::Operator, url, store, label).await
    }

    pub(crate) async fn open_for(
        purpose: Purpose,
        url: &str,
        store: &StoreArgs,
        label: DatabaseLabel,
    ) -> Result<Self, CommandError> {
        let verb = if DatabaseKind::of(url)? == DatabaseKind::Sqlite { "open" } else { "connect to" };
        let opened = Self::connect(purpose, url, store).await?;
        opened.map_err(CommandError::context_or(format!("failed to {verb} {}", label.name), label.advice))
    }

    /// The outer error concerns the arguments, and the inner one the database.
    pub(crate) async fn connect(
        purpose: Purpose,
        url: &str,
        store: &StoreArgs,
    ) -> Result<Result<Self, StoreError>, CommandError> {
        match DatabaseKind::of(url)? {
            #[cfg(feature = "postgres")]
            DatabaseKind::Postgres => Ok(postgres::connect(purpose, url, store).await?.map(Self::Postgres)),
            #[cfg(feature = "mysql")]
            DatabaseKind::MySql => Ok(mysql::connect(purpose, url, store).await?.map(Self::MySql)),
            #[cfg(feature = "sqlite")]
            DatabaseKind::Sqlite => Ok(sqlite::connect(purpose, url, store).await?.map(Self::Sqlite)),
            other => Err(CommandError::NotCompiled(vec![other.name()])),
        }
    }

    #[cfg(feature = "_database")]
    pub(crate) fn backend(&self) -> &dyn Backend {
        with_store!(self, |store| store)
    }

    #[cfg(feature = "_database")]
    pub(crate) fn for_mirrors(&self) -> aftercommit_mirror::Database {
        with_store!(self, |store| aftercommit_mirror::MirrorDatabase::for_mirrors(store))
    }

    /// Runs an operator command's startup check. `failed` adds the command's advice to a refusal.
    pub(crate) async fn admin_for(
        &self,
        role: Role,
        failed: fn(StoreError) -> CommandError,
    ) -> Result<Admin, CommandError> {
        let admin = self.admin()?;
        admin.check(role).await.map_err(failed)?;
        Ok(admin)
    }

    /// Without a startup check; see [`admin_for`](Self::admin_for).
    pub(crate) fn admin(&self) -> Result<Admin, CommandError> {
        let admin: Result<Admin, StoreError> =
            with_store!(self, |store| Admin::new(store.clone(), store.outbox()));
        let admin = admin.map_err(|error| CommandError::new(error, None))?;
        Ok(admin.explain_with(|error| {
            (describe(error), Some(Advice::of(Some(error), Some("")).text).filter(|text| !text.is_empty()))
        }))
    }

    /// Where it is, without credentials.
    pub(crate) fn name(&self) -> String {
        with_store!(self, |store| store.address())
    }

    pub(crate) fn product(&self) -> &'static str {
        with_store!(self, |store| store.product())
    }

    /// Closes the database if a step of opening it has failed.
    pub(crate) async fn close_on_error<T>(
        self,
        step: Result<T, CommandError>,
    ) -> Result<(Self, T), CommandError> {
        match step {
            Ok(value) => Ok((self, value)),
            Err(error) => {
                self.close().await;
                Err(error)
            }
        }
    }

    /// Closing the last connection to an SQLite file removes its write-ahead log. It gives up after a few seconds, because
    /// closing waits for every connection that is still in use.
    pub(crate) async fn close(self) {
        let _ = tokio::time::timeout(CLOSE_TIMEOUT, async {
            with_store!(&self, |store| store.pool().close().await)
        })
        .await;
    }
}

#[cfg_attr(not(any(feature = "sqlqueue", feature = "sqlite")), expect(dead_code))]
fn require_file(path: &Path) -> Result<(), CommandError> {
    if path.exists() {
        return Ok(());
    }
    Err(CommandError::failed(format!("file {} does not exist", path.display()), "check the path in the URL"))
}

/// Connects to a broker for a command that must not create a queue file.
pub(crate) async fn connect_to_broker(url: &str) -> Result<Arc<dyn Broker>, CommandError> {
    #[cfg(feature = "sqlqueue")]
    require_queue_file(url).await?;
    aftercommit::connect(url).await.map_err(CommandError::context("failed to connect to the broker"))
}

/// Connecting would create a queue in a file whose name is mistyped, or that belongs to another application.
#[cfg(feature = "sqlqueue")]
async fn require_queue_file(url: &str) -> Result<(), CommandError> {
    use aftercommit::sqlqueue::{Config, SqlQueue};
    if !url.starts_with("sqlqueue:") {
        return Ok(());
    }
    let config = Config::new(url)?;
    require_file(config.path())?;
    if SqlQueue::exists(&config).await.map_err(CommandError::context("failed to connect to the broker"))? {
        return Ok(());
    }
    Err(CommandError::failed(
        format!("file {} is not a queue file", config.path().display()),
        "check the path in the URL",
    ))
}
