//! What the consumers, relays and deduplicators of one store share.

pub(crate) mod group;
pub(crate) mod queries;
#[cfg(any(feature = "sqlx-postgres", feature = "sqlx-mysql"))]
pub(crate) mod turns;

use std::collections::{BTreeMap, HashSet};
use std::fmt::Debug;
use std::sync::{Arc, Weak};

use aftercommit_inbox::driver::control::Instance;
use aftercommit_inbox::driver::store::SharedState;
use aftercommit_outbox::driver::WakeHandle;
use parking_lot::Mutex;
use sqlx::Pool;
use tokio::sync::watch;

use self::group::Groups;
use crate::executor::Row;
use crate::liveness::SharedLock;

#[derive(Default)]
pub(crate) struct Sharing {
    pub(crate) consumers: SharedState,
    #[cfg(any(feature = "sqlx-postgres", feature = "sqlx-mysql"))]
    pub(crate) turns: turns::Turns,
    pub(crate) heartbeats: Groups<Instance, ()>,
    queries: Groups<String, Vec<Row>>,
    /// The polls that found nothing the last time.
    idle_polls: Mutex<HashSet<String>>,
    wake_ups: watch::Sender<()>,
    pub(crate) liveness: SharedLock,
    #[cfg(feature = "sqlx-postgres")]
    pub(crate) listener: crate::dialect::postgres::listener::SharedListener,
    /// Set when the schema is known.
    #[cfg(feature = "sqlx-postgres")]
    pub(crate) notifier: std::sync::OnceLock<crate::dialect::postgres::notifier::PgNotifier>,
}

impl Sharing {
    /// Stores with the same pool and options are interchangeable, so they share as clones do.
    pub(crate) fn of(pool: &Pool<impl sqlx::Database>, options: &dyn Debug) -> Arc<Self> {
        static STORES: Mutex<BTreeMap<(usize, String), Weak<Sharing>>> = Mutex::new(BTreeMap::new());
        // A pool has no id, but its clones return the same reference.
        let key = (std::ptr::from_ref(pool.options()).addr(), format!("{options:?}"));
        let mut stores = STORES.lock();
        stores.retain(|_, sharing| sharing.strong_count() > 0);
        let sharing = stores.get(&key).and_then(Weak::upgrade).unwrap_or_default();
        stores.insert(key, Arc::downgrade(&sharing));
        sharing
    }

    /// Wakes the relays of this process.
    pub(crate) fn wake_relays(&self) {
        self.wake_ups.send_replace(());
    }

    /// Never returns.
    pub(crate) async fn forward_wake_ups(&self, relay: &WakeHandle) {
        let mut wake_ups = self.wake_ups.subscribe();
        // The first claim may have ended before this subscription.
        wake_ups.mark_changed();
        while wake_ups.changed().await.is_ok() {
            relay.wake();
        }
    }
}
