//! An inbox store of any type.

use std::any::Any;
use std::error::Error;
use std::sync::Arc;
use std::time::Duration;

use aftercommit_core::{ConsumerName, Fault, Finding, MessageId, StoreError};
use aftercommit_inbox::driver::admin::{InboxEntry, InboxFilter, Role, Summary};
use aftercommit_inbox::driver::control::ConsumerControl;
use aftercommit_inbox::driver::dead_letters::FailureAdmin;
use aftercommit_inbox::driver::failures::FailureStore;
use aftercommit_inbox::driver::lease::{Acquisition, LeaseKey, Lookup, LookupRequest, NotHeld, PastCall};
use aftercommit_inbox::driver::retention::{ProgressReport, Prune, Recorded, SourceProgress};
use aftercommit_inbox::driver::store::SharedState;
use aftercommit_inbox::driver::{Advance, InboxAdmin, LeaseStore, RetentionStore};
use aftercommit_inbox::{InboxStore, SequenceStore};
use time::OffsetDateTime;

use super::AnySession;

type Result<T, E = StoreError> = std::result::Result<T, E>;

/// Forwards every call to a store whose type is erased.
#[derive(Clone)]
pub struct AnyStore {
    typed: Arc<dyn Any + Send + Sync>,
    basic: Arc<dyn InboxStore<Connection = AnySession, Session = AnySession>>,
    features: Option<Arc<dyn Features>>,
}

trait Features:
    InboxStore<Connection = AnySession, Session = AnySession> + LeaseStore + SequenceStore + InboxAdmin
{
}

struct Adapter<S>(S);

impl<S: LeaseStore + SequenceStore + InboxAdmin> Features for Adapter<S> {}

impl AnyStore {
    /// Wraps a store that implements only [`InboxStore`]. The methods of the other store traits panic.
    pub fn basic<S: InboxStore>(store: S) -> Self {
        let adapter = Arc::new(Adapter(store));
        Self { typed: adapter.clone(), basic: adapter, features: None }
    }

    /// Wraps a store with every feature.
    pub fn full<S: LeaseStore + SequenceStore + InboxAdmin>(store: S) -> Self {
        let adapter = Arc::new(Adapter(store));
        Self { typed: adapter.clone(), basic: adapter.clone(), features: Some(adapter) }
    }

    pub(super) fn typed<S: Any>(&self) -> &S {
        &self.typed.downcast_ref::<Adapter<S>>().expect("the store belongs to another fixture").0
    }

    fn features(&self) -> &dyn Features {
        self.features.as_deref().expect("this test needs a store from AnyStore::full")
    }
}

erase! {
    InboxStore for Adapter {
        type Connection = AnySession;
        type Session = AnySession;

        async fn open(&self) -> Result<AnySession> {
            self.0.open().await.map(AnySession::new)
        }
    } and AnyStore to |this| this.basic, {
        type Connection = AnySession;
        type Session = AnySession;

        async fn open(&self) -> Result<AnySession> {
            self.basic.open().await
        }
    }
    fn product() -> &'static str;
    fn max_sessions() -> usize;
    fn shared_state() -> SharedState;
    fn wake_relays() -> ();
    fn classify(error: &(dyn Error + 'static)) -> Option<Fault>;
    fn failure_store() -> Arc<dyn FailureStore>;
    fn failure_admin() -> Arc<dyn FailureAdmin>;
    fn consumer_control() -> Arc<dyn ConsumerControl>;
    async fn apply_migrations() -> Result<()>;
    async fn check() -> Result<()>;
    async fn is_empty_for(consumer: &ConsumerName) -> Result<bool>;
    async fn pruned_through(consumer: &ConsumerName) -> Result<Option<OffsetDateTime>>;
}

erase! {
    LeaseStore for Adapter {} and AnyStore to |this| this.features(), {}
    async fn acquire_leases(session: &mut AnySession => typed_session, keys: &[&LeaseKey], duration: Duration)
        -> Result<Vec<Acquisition>>;
    async fn acquire_lease(session: &mut AnySession => typed_session, key: &LeaseKey, duration: Duration)
        -> Result<Acquisition>;
    async fn renew_lease(key: &LeaseKey, duration: Duration) -> Result<bool>;
    async fn release_lease(session: &mut AnySession => typed_session, key: &LeaseKey, after: Duration)
        -> Result<bool>;
    async fn complete_lease(db: &mut AnySession => typed_connection, key: &LeaseKey)
        -> Result<Result<(), NotHeld>>;
    async fn mark_prepared(db: &mut AnySession => typed_connection, key: &LeaseKey) -> Result<Result<bool, NotHeld>>;
    async fn complete_leases(db: &mut AnySession => typed_connection, keys: &[&LeaseKey]) -> Result<bool>;
    async fn look_up(session: &mut AnySession => typed_session, request: &LookupRequest<'_>) -> Result<Lookup>;
    async fn record_call(
        session: &mut AnySession => typed_session, consumer: &ConsumerName, ids: &[&MessageId], call: &PastCall
    ) -> Result<()>;
}

erase! {
    SequenceStore for Adapter {} and AnyStore to |this| this.features(), {}
    async fn advance_from(
        db: &mut AnySession => typed_connection, consumer: &ConsumerName, source: &str,
        aggregate: &str, sequence: i64, anywhere: bool
    ) -> Result<Advance>;
    async fn sources_of(db: &mut AnySession => typed_connection, consumer: &ConsumerName, aggregate: &str)
        -> Result<Vec<String>>;
    async fn last_applied(consumer: &ConsumerName, aggregates: &[String]) -> Result<Vec<i64>>;
    async fn skip(consumer: &ConsumerName, aggregate: &str, sequence: i64) -> Result<bool>;
}

erase! {
    RetentionStore for Adapter {} and AnyStore to |this| this.basic, {}
    async fn record_progress(report: &ProgressReport) -> Result<Recorded>;
    async fn progress(consumer: &ConsumerName) -> Result<Vec<SourceProgress>>;
    async fn forget_progress(consumer: &ConsumerName, broker: &str, source: &str) -> Result<()>;
    async fn prune_records(prune: &Prune, cursor: &mut Option<String>) -> Result<u64>;
    async fn prune_attempts(prune: &Prune) -> Result<u64>;
}

erase! {
    InboxAdmin for Adapter {} and AnyStore to |this| this.features(), {}
    async fn check_role(role: Role) -> Result<()>;
    async fn list(filter: &InboxFilter, limit: usize) -> Result<Vec<InboxEntry>>;
    async fn stats(consumer: Option<&str>) -> Result<Vec<Summary>>;
    async fn retention_states(consumer: Option<&str>) -> Result<Vec<Summary>>;
    async fn consumers() -> Result<Vec<String>>;
    async fn diagnose() -> Result<Vec<Finding>>;
}
