use std::error::Error;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use aftercommit_core::ConsumerName;
use aftercommit_inbox::{Fault, InboxStore, StoreError};
use async_trait::async_trait;
use sqlx::Connection;
use sqlx::pool::PoolConnection;
use sqlx::postgres::{PgConnectOptions, PgConnection, PgPool, PgPoolOptions, Postgres};
use time::OffsetDateTime;

use super::check::Feature;
use super::driver::with_timeout;
use super::installation::{Installation, Location, locate};
use super::options::PgInboxOptions;
use super::outbox::PgOutbox;
use super::protocol::Protocol;
use super::session::PgSession;
use super::{check, fault, migrate, pooler};
use crate::fault::classify_chain;
use crate::url::postgres_server;

/// A transactional inbox in PostgreSQL. Cheap to clone.
///
/// ```no_run
/// use aftercommit_sql::{PgInbox, PgInboxOptions};
///
/// # async fn example() -> Result<(), aftercommit_core::BoxError> {
/// let options = PgInboxOptions::default().schema("billing")?;
/// let inbox = PgInbox::connect_with("postgres://app@localhost/shop", options).await?;
/// inbox.migrate().await?;
/// let outbox = inbox.outbox(); // for handlers that publish events
/// # Ok(()) }
/// ```
#[derive(Clone)]
pub struct PgInbox(Arc<Shared>);

pub(super) struct Shared {
    pub(super) pool: PgPool,
    pub(super) options: PgInboxOptions,
    /// Set from the options, or when the tables are first found.
    installation: OnceLock<Arc<Installation>>,
}

impl PgInbox {
    /// An inbox on your own pool, which needs at least as many connections as lanes and two more.
    #[must_use]
    pub fn new(pool: PgPool) -> Self {
        Self::with_options(pool, PgInboxOptions::default())
    }

    /// An inbox on your own pool.
    #[must_use]
    pub fn with_options(pool: PgPool, options: PgInboxOptions) -> Self {
        let named = options.schema.as_ref().map(|schema| Installation::new(schema.as_str(), &options));
        let installation = named.map(OnceLock::from).unwrap_or_default();
        Self(Arc::new(Shared { pool, options, installation }))
    }

    /// An inbox on a pool of its own, of ten connections.
    ///
    /// # Errors
    /// [`Fault::Refused`] when the URL is not understood (see [`postgres_server`]), [`Fault::Unavailable`] when the server
    /// cannot be reached. Neither shows the URL.
    ///
    /// # Cancel safety
    /// Cancel safe: a dropped future leaves no connection.
    pub async fn connect(url: &str) -> Result<Self, StoreError> {
        Self::connect_with(url, PgInboxOptions::default()).await
    }

    /// An inbox on a pool of its own, of ten connections.
    ///
    /// # Errors
    /// As [`connect`](Self::connect).
    ///
    /// # Cancel safety
    /// As [`connect`](Self::connect).
    pub async fn connect_with(url: &str, options: PgInboxOptions) -> Result<Self, StoreError> {
        let mut server =
            postgres_server(url).map_err(|error| StoreError::new(Fault::Refused, error.to_string()))?;
        if server.get_application_name().is_none() {
            server = server.application_name("aftercommit");
        }
        // A pool would try again and again, and in the end say only that it timed out.
        drop(connect(&server).await?);
        let pool = PgPoolOptions::new().acquire_timeout(CONNECT_TIMEOUT).connect_lazy_with(server);
        Ok(Self::with_options(pool, options))
    }

    /// Makes or updates the tables of inbox and outbox. Any number of instances may call it at once; a call that
    /// finds nothing to do changes nothing. The application's own migrations are not touched.
    ///
    /// # Errors
    /// [`Fault::Schema`] when the tables are newer than this program, [`Fault::Refused`] when the
    /// role may not create them, [`Fault::Unavailable`] and [`Fault::Conflict`] when it may work
    /// later. Nothing is left half done.
    ///
    /// # Cancel safety
    /// A dropped future has done all or nothing.
    pub async fn migrate(&self) -> Result<(), StoreError> {
        // Taken out of the pool, so that neither an error nor a dropped future gives it back inside a
        // transaction.
        let mut conn = self.acquire().await?.detach();
        let target = self.installation_on(&mut conn).await?;
        migrate::run(&mut conn, &target).await?;
        self.0.installation.get_or_init(|| target);
        Ok(())
    }

    /// The optional tables that [`migrate`](Self::migrate) has yet to create, without schema and prefix. Lease mode,
    /// retention and [`InboxAdmin`](aftercommit_inbox::InboxAdmin) need them.
    ///
    /// # Errors
    /// [`StoreError`] when the database cannot be queried.
    ///
    /// # Cancel safety
    /// Cancel safe: nothing is changed.
    pub async fn pending_tables(&self) -> Result<Vec<&'static str>, StoreError> {
        let tables = &self.installation().await?.tables;
        let pending = migrate::pending(&mut *self.acquire().await?, tables).await;
        let pending = pending
            .map_err(|source| fault::error(fault::of_statement(&source), "checking the tables", source))?;
        Ok(pending.iter().map(|addition| addition.name).collect())
    }

    /// The schema that holds the tables, or in which [`migrate`](Self::migrate) will create them.
    ///
    /// Unless [`PgInboxOptions::schema`] names it, a new installation uses the first schema of the connection's
    /// `search_path`. Tables that already exist in `public` stay in use, with a warning. Once the tables are found, the
    /// store keeps to them whatever a handler does to the path.
    ///
    /// # Errors
    /// [`Fault::Unavailable`] when the server cannot be reached.
    ///
    /// # Cancel safety
    /// Cancel safe: nothing is changed.
    pub async fn schema(&self) -> Result<String, StoreError> {
        Ok(self.installation().await?.schema.clone())
    }

    /// The outbox beside it: the same pool, schema, prefix and limits. [`migrate`](Self::migrate) makes the tables of both.
    #[must_use]
    pub fn outbox(&self) -> PgOutbox {
        PgOutbox::from_inbox(self.clone())
    }

    /// The pool.
    #[must_use]
    pub fn pool(&self) -> &PgPool {
        &self.0.pool
    }

    pub(super) fn options(&self) -> &PgInboxOptions {
        &self.0.options
    }

    pub(super) async fn installation(&self) -> Result<Arc<Installation>, StoreError> {
        match self.0.installation.get() {
            Some(known) => Ok(Arc::clone(known)),
            None => self.installation_on(&mut *self.acquire().await?).await,
        }
    }

    /// For callers that hold a connection: waiting for a second one could exhaust the pool.
    pub(super) async fn installation_on(
        &self,
        conn: &mut PgConnection,
    ) -> Result<Arc<Installation>, StoreError> {
        let Shared { installation, options, .. } = &*self.0;
        if let Some(known) = installation.get() {
            return Ok(Arc::clone(known));
        }
        match with_timeout(options.response_timeout(), locate(conn, options)).await {
            Ok(Location::Existing(schema)) => {
                Ok(Arc::clone(installation.get_or_init(|| Installation::new(&schema, options))))
            }
            Ok(Location::New(schema)) => Ok(Installation::new(&schema, options)),
            Err(source) => Err(fault::error(fault::of_statement(&source), "looking up the schema", source)),
        }
    }

    async fn session(&self, mut conn: PoolConnection<Postgres>) -> Result<PgSession, StoreError> {
        let installed = self.installation_on(&mut conn).await?;
        let protocol = if let Some(known) = installed.protocol.get() {
            Arc::clone(known)
        } else {
            let detect = Protocol::detect(&mut conn, &self.0.options, &installed.tables);
            let detected =
                with_timeout(self.0.options.response_timeout(), detect).await.map_err(|source| {
                    fault::error(Fault::Unavailable, "checking the server's features", source)
                })?;
            Arc::clone(installed.protocol.get_or_init(|| Arc::new(detected)))
        };
        Ok(PgSession::new(conn, Arc::clone(&self.0), installed, protocol))
    }

    /// Looks at settings, tables and the rights on those that `feature` uses.
    pub(super) async fn check_feature(&self, feature: Feature) -> Result<(), StoreError> {
        // Taken out of the pool, so that neither an error nor a dropped future gives it back in the
        // middle of something.
        let mut conn = self.acquire().await?.detach();
        let installed = self.installation_on(&mut conn).await?;
        let checking = check::run(&mut conn, &self.0.options, &installed.tables, feature);
        tokio::time::timeout(self.0.options.response_timeout(), checking).await.unwrap_or_else(|_| {
            Err(StoreError::new(Fault::Unavailable, "checking the settings: PostgreSQL does not answer"))
        })?;
        self.check_pooler(conn).await
    }

    async fn check_pooler(&self, mut first: PgConnection) -> Result<(), StoreError> {
        if !self.0.options.named_statements || self.0.pool.options().get_max_connections() < 2 {
            return Ok(());
        }
        // Where the application has all others, nothing can be found out, and nothing is refused.
        let Ok(second) = self.0.pool.acquire().await else {
            return Ok(());
        };
        pooler::check_prepared_statements(&mut first, &mut second.detach()).await
    }

    async fn acquire(&self) -> Result<PoolConnection<Postgres>, StoreError> {
        let source = match self.0.pool.acquire().await {
            Ok(conn) => return Ok(conn),
            Err(source) => source,
        };
        // It says no more than that whatever the reason is, so the server is asked for one.
        if matches!(source, sqlx::Error::PoolTimedOut) {
            drop(connect(&self.0.pool.connect_options()).await?);
            let what = "all connections of the pool are taken: it needs as many as lanes and two more";
            return Err(StoreError::new(Fault::Unavailable, what).with_source(source));
        }
        Err(StoreError::new(Fault::Unavailable, "no connection to PostgreSQL").with_source(source))
    }
}

/// How long one connection may take to open, and a pool to give one.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(10);

/// A connection, or what the server or the way to it says.
async fn connect(server: &PgConnectOptions) -> Result<PgConnection, StoreError> {
    with_timeout(CONNECT_TIMEOUT, PgConnection::connect_with(server)).await.map_err(|source| {
        let address = match server.get_socket() {
            Some(path) => format!("PostgreSQL at {}", path.display()),
            None => format!("PostgreSQL at {}:{}", server.get_host(), server.get_port()),
        };
        let what = match &source {
            sqlx::Error::Database(_) => "takes no connection from us",
            _ => "cannot be reached",
        };
        StoreError::new(Fault::Unavailable, format!("{address} {what}")).with_source(source)
    })
}

#[async_trait]
impl InboxStore for PgInbox {
    type Connection = PgConnection;
    type Session = PgSession;

    fn product(&self) -> &'static str {
        "postgres"
    }

    fn max_sessions(&self) -> usize {
        let connections = usize::try_from(self.0.pool.options().get_max_connections()).unwrap_or(usize::MAX);
        connections.saturating_sub(2).max(1)
    }

    async fn check(&self) -> Result<(), StoreError> {
        self.check_feature(Feature::Inbox).await
    }

    async fn open(&self) -> Result<PgSession, StoreError> {
        // A connection that the application left inside a transaction would make our BEGIN a mere
        // warning: its writes would be committed with ours, or ours thrown away with its.
        const ATTEMPTS: usize = 4;
        for _ in 0..ATTEMPTS {
            let mut conn = self.acquire().await?;
            let probe = check::is_in_transaction(&mut conn);
            let source = match with_timeout(self.0.options.response_timeout(), probe).await {
                Ok(false) => return self.session(conn).await,
                Ok(true) => None,
                Err(source) => Some(source),
            };
            drop(conn.detach());
            if let Some(source) = source {
                return Err(fault::error(Fault::Unavailable, "taking a connection", source));
            }
            tracing::warn!("closed a pooled connection that was left inside a transaction");
        }
        let what = "the pool's connections were left inside transactions";
        Err(StoreError::new(Fault::Unavailable, what))
    }

    fn classify(&self, error: &(dyn Error + 'static)) -> Option<Fault> {
        classify_chain(error, fault::of_handler)
    }

    async fn pruned_through(&self, consumer: &ConsumerName) -> Result<Option<OffsetDateTime>, StoreError> {
        self.newest_pruned(consumer).await
    }
}

impl std::fmt::Debug for PgInbox {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        // Not the pool: its connect options hold the password.
        f.debug_struct("PgInbox").field("options", &self.0.options).finish_non_exhaustive()
    }
}
