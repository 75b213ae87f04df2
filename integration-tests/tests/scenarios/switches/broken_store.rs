//! An SQLite store that violates one guarantee.

use std::sync::Arc;

use aftercommit_conformance::inbox::{Books, Effect, Ledger};
use aftercommit_conformance::store::{BrokenStore, Defect};
use aftercommit_core::{BoxError, Failure};
use aftercommit_integration_tests::books::SqliteBooks;
use aftercommit_sql::SqliteInbox;
use aftercommit_sql::sqlx::sqlite::SqliteConnection;
use async_trait::async_trait;

type BrokenInbox = BrokenStore<SqliteInbox>;

pub(crate) struct BrokenBooks {
    pub(crate) defect: Defect,
}

#[async_trait]
impl Books for BrokenBooks {
    type Store = BrokenInbox;

    fn product(&self) -> &'static str {
        "sqlite"
    }

    fn one_writer(&self) -> Option<&'static str> {
        SqliteBooks.one_writer()
    }

    async fn open(&self, trial: &str) -> Result<Arc<dyn Ledger<BrokenInbox>>, BoxError> {
        Ok(Arc::new(BrokenLedger { inner: SqliteBooks.open(trial).await?, defect: self.defect }))
    }
}

struct BrokenLedger {
    inner: Arc<dyn Ledger<SqliteInbox>>,
    defect: Defect,
}

#[async_trait]
impl Ledger<BrokenInbox> for BrokenLedger {
    async fn store(&self) -> Result<BrokenInbox, BoxError> {
        Ok(BrokenStore::with_defect(self.inner.store().await?, self.defect))
    }

    async fn record(&self, db: &mut SqliteConnection, effect: &Effect) -> Result<(), Failure> {
        self.inner.record(db, effect).await
    }

    async fn stumble(&self, db: &mut SqliteConnection) -> Result<(), Failure> {
        self.inner.stumble(db).await
    }

    async fn raw(&self, db: &mut SqliteConnection, sql: &'static str) -> Result<(), Failure> {
        self.inner.raw(db, sql).await
    }

    async fn effects(&self) -> Result<Vec<Effect>, BoxError> {
        self.inner.effects().await
    }

    async fn handled(&self) -> Result<Vec<(String, String)>, BoxError> {
        self.inner.handled().await
    }

    async fn failures(&self) -> Result<u64, BoxError> {
        self.inner.failures().await
    }

    async fn strike(&self) -> Result<(), BoxError> {
        self.inner.strike().await
    }
}
