//! A scripted lease handler, and direct access to leases for tests.

use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;

use aftercommit_core::{BoxError, ConsumerName, Failure, Message, MessageId};
use aftercommit_inbox::driver::admin::{InboxEntry, InboxFilter};
use aftercommit_inbox::driver::lease::{Acquisition, LeaseKey};
use aftercommit_inbox::driver::{InboxAdmin, LeaseStore};
use aftercommit_inbox::{Consumer, Handled, InboxStore, Lease, LeaseHandler};
use async_trait::async_trait;
use futures_util::future::BoxFuture;
use parking_lot::Mutex;

use super::context::{CONSUMER, ConsumerSetup, TestContext};
use super::fixture::{Effect, InboxSandbox};
use super::probe::name_of;
use crate::faults::{FaultyStore, Script};

/// A store with lease mode and retention.
pub(crate) trait FullStore: LeaseStore + InboxAdmin + Clone {}

impl<S: LeaseStore + InboxAdmin + Clone> FullStore for S {}

/// Longer than any test.
pub(crate) const HOUR: Duration = Duration::from_hours(1);

/// The lease of each handler call, in order.
#[derive(Clone, Default)]
pub(crate) struct Calls(Arc<Mutex<Vec<Lease>>>);

impl Calls {
    pub(crate) fn all(&self) -> Vec<Lease> {
        self.0.lock().clone()
    }

    pub(crate) fn attempts(&self) -> Vec<u32> {
        self.all().iter().map(Lease::attempt).collect()
    }
}

/// Its completion writes an effect whose note is the attempt, and then fails if the body is `refused`, or the
/// first four times if it is `locked`.
struct LeaseProbe<S: InboxStore> {
    database: Arc<dyn InboxSandbox<S>>,
    calls: Calls,
    locked: AtomicU32,
    effect: Box<dyn Fn(Lease) -> BoxFuture<'static, Result<(), Failure>> + Send + Sync>,
}

#[async_trait]
impl<S: InboxStore> LeaseHandler<FaultyStore<S>> for LeaseProbe<S> {
    type Output = u32;

    async fn handle(&self, lease: &Lease) -> Result<u32, Failure> {
        self.calls.0.lock().push(lease.clone());
        (self.effect)(lease.clone()).await.map(|()| lease.attempt())
    }

    async fn complete(
        &self,
        db: &mut S::Connection,
        attempt: &u32,
        message: &Message,
    ) -> Result<Handled, Failure> {
        let effect = Effect {
            consumer: CONSUMER.to_owned(),
            id: name_of(message).into_bytes(),
            note: attempt.to_string(),
        };
        self.database.record(db, &effect).await?;
        match message.body.as_deref() {
            Some(b"refused") => Err(Failure::invariant("no such order")),
            Some(b"locked") if self.locked.fetch_add(1, Ordering::SeqCst) < 4 => {
                Err(Failure::transient("lock timeout"))
            }
            _ => Ok(Handled::Applied),
        }
    }
}

/// An effect that succeeds immediately.
pub(crate) async fn succeed(_: Lease) -> Result<(), Failure> {
    Ok(())
}

impl<S: FullStore> TestContext<S> {
    /// A consumer in lease mode whose leases outlast the test.
    pub(crate) async fn leased<F>(
        &self,
        effect: impl Fn(Lease) -> F + Send + Sync + 'static,
    ) -> Result<(ConsumerSetup<S>, Calls), BoxError>
    where
        F: Future<Output = Result<(), Failure>> + Send + 'static,
    {
        Ok(self.leased_on(self.database.store().await?, &Script::record(), effect))
    }

    pub(crate) fn leased_on<F>(
        &self,
        store: S,
        script: &Script,
        effect: impl Fn(Lease) -> F + Send + Sync + 'static,
    ) -> (ConsumerSetup<S>, Calls)
    where
        F: Future<Output = Result<(), Failure>> + Send + 'static,
    {
        let calls = Calls::default();
        let handler = LeaseProbe {
            database: Arc::clone(&self.database),
            calls: calls.clone(),
            locked: AtomicU32::new(0),
            effect: Box::new(move |lease| Box::pin(effect(lease))),
        };
        let consumer = |store| Consumer::leased(store, handler).lease_duration(HOUR).deadline(None);
        (ConsumerSetup::new(store, script, consumer), calls)
    }

    /// The attempts whose completions were committed.
    pub(crate) async fn completed_attempts(&self) -> Result<Vec<String>, BoxError> {
        Ok(self.database.effects().await?.into_iter().map(|effect| effect.note).collect())
    }
}

/// A lease key with a new token, as another instance would use.
pub(crate) fn key(id: &str) -> Result<LeaseKey, BoxError> {
    Ok(LeaseKey::new(ConsumerName::new(CONSUMER)?, MessageId::new(id)?))
}

pub(crate) async fn acquire<S: FullStore>(store: &S, key: &LeaseKey) -> Result<Acquisition, BoxError> {
    Ok(store.acquire_lease(&mut store.open().await?, key, HOUR).await?)
}

/// Expires a lease immediately.
pub(crate) async fn expire<S: FullStore>(store: &S, key: &LeaseKey) -> Result<bool, BoxError> {
    Ok(store.renew_lease(key, Duration::ZERO).await?)
}

/// The message's inbox entry.
pub(crate) async fn entry<S: FullStore>(store: &S, id: &str) -> Result<InboxEntry, BoxError> {
    let mut filter = InboxFilter::default();
    filter.id = Some(id.to_owned());
    Ok(store.list(&filter, 1).await?.pop().ok_or_else(|| format!("the inbox has no entry for {id}"))?)
}
