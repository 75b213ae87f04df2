//! The fixtures of the inbox and store suites, for any type of store.

use std::sync::Arc;
use std::time::Duration;

use aftercommit_conformance::driver::inbox::{Effect, InboxFixture, InboxSandbox};
use aftercommit_conformance::driver::store::{
    Ability, Act, Attempts, BrokenStore, Defect, Lost, StoreFixture, StoreSandbox,
};
use aftercommit_core::{BoxError, Failure, Message};
use aftercommit_inbox::InboxStore;

use super::{AnySession, AnyStore};

type Result<T, E = BoxError> = std::result::Result<T, E>;

/// The inbox suite's database fixture.
pub struct AnyInboxFixture(Box<dyn InboxFixture<Store = AnyStore>>);

impl AnyInboxFixture {
    /// `erase` is [`AnyStore::full`] or [`AnyStore::basic`].
    pub fn new<B: InboxFixture>(inbox_fixture: B, erase: fn(B::Store) -> AnyStore) -> Arc<Self> {
        Arc::new(Self(Box::new(Adapter::new(inbox_fixture, erase))))
    }

    /// A fixture whose stores have `defect`, and only the features of [`AnyStore::basic`].
    pub fn broken<B: InboxFixture>(inbox_fixture: B, defect: Defect) -> Arc<Self> {
        let erase = move |store: B::Store| AnyStore::basic(BrokenStore::with_defect(store, defect));
        Arc::new(Self(Box::new(Adapter::new(inbox_fixture, erase))))
    }
}

/// The store suite's fixture.
pub struct AnyStoreFixture(pub(super) Arc<dyn StoreFixture<AnyStore>>);

impl AnyStoreFixture {
    /// `erase` is [`AnyStore::full`] or [`AnyStore::basic`].
    pub fn new<S: InboxStore>(fixture: impl StoreFixture<S>, erase: fn(S) -> AnyStore) -> Self {
        Self(Arc::new(Adapter::new(fixture, erase)))
    }
}

struct Adapter<T, S> {
    inner: T,
    erase: Arc<dyn Fn(S) -> AnyStore + Send + Sync>,
}

impl<T, S> Adapter<T, S> {
    fn new(inner: T, erase: impl Fn(S) -> AnyStore + Send + Sync + 'static) -> Self {
        Self { inner, erase: Arc::new(erase) }
    }
}

forward! {
    [impl InboxFixture for AnyInboxFixture] to |this| this.0, { type Store = AnyStore; }
    fn product() -> &'static str;
    fn one_writer() -> Option<&'static str>;
    async fn open(trial: &str) -> Result<Arc<dyn InboxSandbox<AnyStore>>>;
}

forward! {
    [impl<S: InboxStore, B: InboxFixture<Store = S>> InboxFixture for Adapter<B, S>] to |this| this.inner, {
        type Store = AnyStore;

        async fn open(&self, trial: &str) -> Result<Arc<dyn InboxSandbox<AnyStore>>> {
            Ok(Arc::new(Adapter { inner: self.inner.open(trial).await?, erase: Arc::clone(&self.erase) }))
        }
    }
    fn product() -> &'static str;
    fn one_writer() -> Option<&'static str>;
}

forward! {
    [impl<S: InboxStore> InboxSandbox<AnyStore> for Adapter<Arc<dyn InboxSandbox<S>>, S>] to |this| this.inner, {
        async fn store(&self) -> Result<AnyStore> {
            self.inner.store().await.map(&*self.erase)
        }
    }
    async fn record(db: &mut AnySession => typed_connection, effect: &Effect) -> Result<(), Failure>;
    async fn abort_transaction(db: &mut AnySession => typed_connection) -> Result<(), Failure>;
    async fn raw(db: &mut AnySession => typed_connection, sql: &'static str) -> Result<(), Failure>;
    async fn effects() -> Result<Vec<Effect>>;
    async fn handled() -> Result<Vec<(String, String)>>;
    async fn failures() -> Result<u64>;
    async fn waiting() -> Result<u64>;
    async fn dead_letters() -> Result<Vec<Message>>;
    async fn end_delays() -> Result<()>;
    async fn tear_down() -> Result<()>;
}

forward! {
    [impl<S: InboxStore, F: StoreFixture<S>> StoreFixture<AnyStore> for Adapter<F, S>] to |this| this.inner, {
        async fn sandbox(&self, trial: &str) -> Result<Arc<dyn StoreSandbox<AnyStore>>> {
            Ok(Arc::new(Adapter { inner: self.inner.sandbox(trial).await?, erase: Arc::clone(&self.erase) }))
        }
    }
    fn absent() -> Vec<(Ability, &'static str)>;
    fn deadline() -> Duration;
}

forward! {
    [impl<S: InboxStore> StoreSandbox<AnyStore> for Adapter<Arc<dyn StoreSandbox<S>>, S>] to |this| this.inner, {
        async fn store(&self, connections: u32) -> Result<AnyStore> {
            self.inner.store(connections).await.map(&*self.erase)
        }

        async fn unsafe_stores(&self) -> Result<Vec<(&'static str, AnyStore)>> {
            let stores = self.inner.unsafe_stores().await?.into_iter();
            Ok(stores.map(|(setting, store)| (setting, (self.erase)(store))).collect())
        }

        async fn losing(&self, lost: Lost) -> Result<AnyStore> {
            self.inner.losing(lost).await.map(&*self.erase)
        }
    }
    fn patience() -> Duration;
    async fn migrate(store: &AnyStore => typed) -> Result<()>;
    async fn act(db: &mut AnySession => typed_connection, act: Act<'_>) -> Result<()>;
    async fn effects() -> Result<Vec<String>>;
    async fn claims() -> Result<Vec<(String, String)>>;
    async fn attempts() -> Result<Vec<Attempts>>;
    async fn open_transactions() -> Result<usize>;
    async fn pretend_newer() -> Result<()>;
    async fn kill() -> Result<()>;
    async fn tear_down() -> Result<()>;
}
