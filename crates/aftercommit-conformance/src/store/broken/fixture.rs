use std::sync::Arc;
use std::time::Duration;

use aftercommit_core::{BoxError, ConsumerName, MessageId};
use aftercommit_inbox::InboxStore;
use aftercommit_inbox::driver::Session;
use async_trait::async_trait;

use super::{Broken, BrokenStore};
use crate::forward::forward;
use crate::store::fixture::{Ability, StoreFixture};
use crate::store::sandbox::{Act, Attempts, Lost, StoreSandbox};

/// A fixture whose inbox stores have one defect.
#[derive(Debug)]
pub struct BrokenFixture<F> {
    inner: F,
    broken: Broken,
}

impl<F> BrokenFixture<F> {
    /// Introduces `broken` into every store of the fixture.
    #[must_use]
    pub const fn new(inner: F, broken: Broken) -> Self {
        Self { inner, broken }
    }
}

#[async_trait]
impl<S: InboxStore, F: StoreFixture<S>> StoreFixture<BrokenStore<S>> for BrokenFixture<F> {
    async fn sandbox(&self, trial: &str) -> Result<Arc<dyn StoreSandbox<BrokenStore<S>>>, BoxError> {
        let inner = self.inner.sandbox(trial).await?;
        Ok(Arc::new(BrokenSandbox { inner, broken: self.broken }))
    }

    fn absent(&self) -> Vec<(Ability, &'static str)> {
        self.inner.absent()
    }

    fn deadline(&self) -> Duration {
        Duration::from_secs(60)
    }
}

struct BrokenSandbox<S: InboxStore> {
    inner: Arc<dyn StoreSandbox<S>>,
    broken: Broken,
}

impl<S: InboxStore> BrokenSandbox<S> {
    fn wrap(&self, store: S) -> BrokenStore<S> {
        BrokenStore::new(store, self.broken)
    }
}

forward! {
    [impl<S: InboxStore> StoreSandbox<BrokenStore<S>> for BrokenSandbox<S>] {
        async fn store(&self, connections: u32) -> Result<BrokenStore<S>, BoxError> {
            Ok(self.wrap(self.inner.store(connections).await?))
        }

        async fn migrate(&self, store: &BrokenStore<S>) -> Result<(), BoxError> {
            let migrated = self.inner.migrate(&store.inner).await;
            match self.broken {
                Broken::MigratesBlindly => Ok(()),
                Broken::MigratesAnew => {
                    migrated?;
                    delete_one_record(self.inner.as_ref(), &store.inner).await
                }
                _ => migrated,
            }
        }

        async fn unsafe_stores(&self) -> Result<Vec<(&'static str, BrokenStore<S>)>, BoxError> {
            let stores = self.inner.unsafe_stores().await?;
            Ok(stores.into_iter().map(|(setting, store)| (setting, self.wrap(store))).collect())
        }

        async fn losing(&self, lost: Lost) -> Result<BrokenStore<S>, BoxError> {
            Ok(self.wrap(self.inner.losing(lost).await?))
        }

        fn patience(&self) -> Duration {
            match self.broken {
                // Tests time out under this defect, so wait less, but long enough for the others on a busy machine.
                Broken::KeepsDropped => Duration::from_secs(10),
                _ => self.inner.patience(),
            }
        }
    }

    to self.inner;
    async fn act(&self, db: &mut S::Connection, act: Act<'_>) -> Result<(), BoxError>;
    async fn effects(&self) -> Result<Vec<String>, BoxError>;
    async fn claims(&self) -> Result<Vec<(String, String)>, BoxError>;
    async fn attempts(&self) -> Result<Vec<Attempts>, BoxError>;
    async fn open_transactions(&self) -> Result<usize, BoxError>;
    async fn pretend_newer(&self) -> Result<(), BoxError>;
    async fn kill(&self) -> Result<(), BoxError>;
    async fn tear_down(&self) -> Result<(), BoxError>;
}

/// Models a migration that recreates a table.
async fn delete_one_record<S: InboxStore>(sandbox: &dyn StoreSandbox<S>, store: &S) -> Result<(), BoxError> {
    let consumer = ConsumerName::new("billing")?;
    let one = MessageId::new("1")?;
    let mut session = store.open().await?;
    session.begin().await?;
    sandbox
        .act(session.connection(), Act::DeleteClaim { consumer: consumer.as_str(), id: one.as_str() })
        .await?;
    session.prove(&consumer, &[]).await?;
    Ok(session.commit().await?)
}
