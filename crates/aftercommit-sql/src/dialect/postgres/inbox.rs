//! The inbox's handle, and the state that its clones and sessions share.

use std::sync::atomic::AtomicBool;
use std::sync::{Arc, OnceLock};

use aftercommit_core::StoreError;
use scopeguard::ScopeGuard;
use sqlx::AssertSqlSafe;
use sqlx::postgres::PgPool;

use super::driver::with_timeout;
use super::fault;
use super::footprint::Footprint;
use super::installation::Installation;
use super::notifier::{PgNotifier, WHOLE_TABLE};
use super::options::PgInboxOptions;
use super::servers::{Servers, TIMEOUT};
use super::store::closed_on_drop;
use super::time_settings::TimeSettingsCache;
use crate::sharing::Sharing;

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
pub struct PgInbox(pub(super) Arc<Shared>);

pub(super) struct Shared {
    /// Dropped before the pool, whose address identifies it.
    pub(super) sharing: Arc<Sharing>,
    pub(super) pool: PgPool,
    pub(super) options: PgInboxOptions,
    /// `None` for a pool that the application opened.
    pub(super) servers: Option<Servers>,
    /// `None` for such a pool too.
    pub(super) footprint: Option<Footprint>,
    /// `None` unless the options ask for the server's settings.
    pub(super) time_settings: Option<TimeSettingsCache>,
    /// Set from the options, or when the tables are first found.
    pub(super) installation: OnceLock<Arc<Installation>>,
    /// Set when the [pooler check](super::pooler) has passed.
    pub(super) keeps_prepared_statements: AtomicBool,
    pub(super) has_checked_grants: AtomicBool,
    /// Set when a connection was left inside a transaction, or had another default isolation level than READ COMMITTED.
    pub(super) has_unusual_sessions: AtomicBool,
}

impl PgInbox {
    /// Notifies the relays of other processes, in the background.
    pub(super) fn notify_relays(&self) {
        if let Some(installed) = self.0.installation.get() {
            return self.notify_in(installed);
        }
        // The application has appended with its own SQL, so the store has yet to find its schema.
        let Ok(runtime) = tokio::runtime::Handle::try_current() else { return };
        let inbox = self.clone();
        runtime.spawn(async move {
            if let Ok(installed) = inbox.installation().await {
                inbox.notify_in(&installed);
            }
        });
    }

    fn notify_in(&self, installed: &Installation) {
        let pool = self.0.pool.clone();
        self.notifier(installed).notify(WHOLE_TABLE, move |sql| send(pool.clone(), sql));
    }

    /// The notifier of the outbox.
    pub(super) fn notifier(&self, installed: &Installation) -> &PgNotifier {
        self.0.sharing.notifier.get_or_init(|| {
            PgNotifier::new(&installed.schema, &format!("{}outbox_events", self.0.options.prefix.as_str()))
        })
    }
}

async fn send(pool: PgPool, sql: String) -> Result<(), StoreError> {
    let sending = async {
        let mut conn = closed_on_drop(pool.acquire().await?);
        sqlx::raw_sql(AssertSqlSafe(sql)).execute(&mut **conn).await?;
        drop(ScopeGuard::into_inner(conn));
        Ok(())
    };
    with_timeout(TIMEOUT, sending)
        .await
        .map_err(|source| fault::statement_error("sending a notification", source))
}
