//! Opens a store's own pool, and finds the server to use among those of its URL.

use std::error::Error as _;
use std::time::Duration;

use aftercommit_core::{Fault, StoreError};
use sqlx::postgres::{PgConnectOptions, PgConnection, PgPool, PgPoolOptions};
use sqlx::{Connection as _, Row as _};

use super::driver::with_timeout;
use super::fault;
use crate::server::is_failed_handshake;
use crate::url::PgUrl;

/// The default timeout for opening a connection, and for acquiring one from the store's own pool.
pub(crate) const TIMEOUT: Duration = Duration::from_secs(10);

/// What PgBouncer responds to a startup parameter that it does not know.
const PROTOCOL_VIOLATION: &str = "08P01";

/// What PgBouncer, RDS Proxy and Neon's pooler respond to the startup parameter `options`.
const OPTIONS_REFUSED: [&str; 3] = [PROTOCOL_VIOLATION, "0A000", "XX000"];

const FAILED_HANDSHAKE: &str = "failed the TLS handshake; a verified certificate must name the URL's host, and come from the \
    system's certificate authorities or from sslrootcert; if it names no such host, set sslmode=verify-ca, give the environment \
    variable SSL_CERT_FILE the value of sslrootcert, and unset SSL_CERT_DIR";

pub(super) struct Servers {
    all: Vec<PgConnectOptions>,
    /// The same without the `search_path`, if the URL's `schema` has set one.
    without_search_path: Vec<PgConnectOptions>,
    needs_primary: bool,
    pub(super) timeout: Duration,
}

impl Servers {
    /// The one server of a pool that the application opened.
    pub(super) fn of_pool(pool: &PgPool) -> Self {
        Self {
            all: vec![PgConnectOptions::clone(&pool.connect_options())],
            without_search_path: Vec::new(),
            needs_primary: false,
            timeout: TIMEOUT,
        }
    }

    /// Connects once, because a pool would keep retrying and then report only a timeout.
    pub(super) async fn open(url: PgUrl, named_statements: bool) -> Result<(Self, PgPool), StoreError> {
        let prepare = |mut server: PgConnectOptions| {
            if server.get_application_name().is_none() {
                server = server.application_name("aftercommit");
            }
            // Without a cache, sqlx names none of a handler's statements either.
            if named_statements { server } else { server.statement_cache_capacity(0) }
        };
        let all: Vec<_> = url.servers.into_iter().map(prepare).collect();
        let needs_primary = url.needs_primary || all.len() > 1;
        let timeout = url.connect_timeout.unwrap_or(TIMEOUT);
        let servers = Self { all, without_search_path: url.without_search_path, needs_primary, timeout };
        let mut pool = PgPoolOptions::new().acquire_timeout(url.pool_timeout.unwrap_or(timeout.max(TIMEOUT)));
        if let Some(size) = url.pool_size {
            pool = pool.max_connections(size);
        }
        if needs_primary {
            // A former primary may return as a standby.
            pool = pool.after_connect(|conn, _| Box::pin(require_primary(conn)));
        }
        let pool = pool.connect_lazy_with(servers.find().await?);
        Ok((servers, pool))
    }

    pub(super) const fn has_several(&self) -> bool {
        self.all.len() > 1
    }

    /// Returns the first server that can be used, or else the last one's error.
    pub(super) async fn find(&self) -> Result<PgConnectOptions, StoreError> {
        let mut found = Err(StoreError::new(Fault::Refused, "the PostgreSQL URL has no host"));
        for (index, server) in self.all.iter().enumerate() {
            found = self.connect(server).await;
            if found.as_ref().is_err_and(may_refuse_options)
                && let Some(plain) = self.without_search_path.get(index)
                && self.connect(plain).await.is_ok()
            {
                found = Err(search_path_refused(server));
            }
            match &found {
                Ok(_) => break,
                Err(error) if self.has_several() => {
                    tracing::warn!(error = %aftercommit_core::driver::chain(error), "skipping a host")
                }
                Err(_) => {}
            }
        }
        found
    }

    async fn connect(&self, server: &PgConnectOptions) -> Result<PgConnectOptions, StoreError> {
        let attempt = async |server: PgConnectOptions| {
            let mut conn = PgConnection::connect_with(&server).await?;
            if self.needs_primary {
                require_primary(&mut conn).await?;
            }
            Ok(server)
        };
        let connecting = async {
            match attempt(server.clone()).await {
                // sqlx sends this parameter, which PgBouncer refuses by default. It changes nothing since PostgreSQL 12.
                Err(error) if fault::code(&error) == Some(PROTOCOL_VIOLATION) => {
                    attempt(server.clone().extra_float_digits(None)).await
                }
                result => result,
            }
        };
        with_timeout(self.timeout, connecting).await.map_err(|source| {
            let what = match &source {
                sqlx::Error::Database(_) => "rejected the connection",
                sqlx::Error::Configuration(_) => "cannot be used",
                source if is_failed_handshake(source) => FAILED_HANDSHAKE,
                _ => "cannot be reached",
            };
            StoreError::new(Fault::Unavailable, format!("PostgreSQL at {} {what}", address(server)))
                .with_source(source)
        })
    }
}

fn may_refuse_options(error: &StoreError) -> bool {
    let source = error.source().and_then(|source| source.downcast_ref());
    source.and_then(fault::code).is_some_and(|code| OPTIONS_REFUSED.contains(&code))
}

/// Connecting without it would let handlers write to another schema's tables.
fn search_path_refused(server: &PgConnectOptions) -> StoreError {
    let what = format!(
        "the pooler or proxy at {} rejects the search_path that the URL's schema sets; add pgbouncer=true to the URL, and if handlers \
         rely on that path, run ALTER ROLE … SET search_path",
        address(server)
    );
    StoreError::new(Fault::Refused, what)
}

async fn require_primary(conn: &mut PgConnection) -> Result<(), sqlx::Error> {
    let row = sqlx::raw_sql("SELECT current_setting('transaction_read_only') = 'on'").fetch_one(conn).await?;
    if row.try_get(0)? {
        return Err(sqlx::Error::Configuration("it is a standby or read-only".into()));
    }
    Ok(())
}

pub(crate) fn address(server: &PgConnectOptions) -> String {
    let socket = server.get_socket().map(|path| path.display().to_string());
    socket.unwrap_or_else(|| format!("{}:{}", server.get_host(), server.get_port()))
}
