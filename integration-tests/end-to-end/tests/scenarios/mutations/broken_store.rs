//! An SQLite store that violates one guarantee.

use std::sync::Arc;

use aftercommit_conformance::driver::inbox::{Effect, InboxFixture, InboxSandbox};
use aftercommit_conformance::driver::store::{BrokenStore, Defect};
use aftercommit_core::{BoxError, Failure};
use aftercommit_end_to_end::inbox_fixtures::SqliteInboxFixture;
use aftercommit_sql::SqliteInbox;
use aftercommit_sql::sqlx::sqlite::SqliteConnection;
use async_trait::async_trait;

type BrokenInbox = BrokenStore<SqliteInbox>;

pub(crate) struct BrokenInboxFixture {
    pub(crate) defect: Defect,
}

#[async_trait]
impl InboxFixture for BrokenInboxFixture {
    type Store = BrokenInbox;

    fn product(&self) -> &'static str {
        "sqlite"
    }

    fn one_writer(&self) -> Option<&'static str> {
        SqliteInboxFixture.one_writer()
    }

    async fn open(&self, trial: &str) -> Result<Arc<dyn InboxSandbox<BrokenInbox>>, BoxError> {
        Ok(Arc::new(BrokenSandbox { inner: SqliteInboxFixture.open(trial).await?, defect: self.defect }))
    }
}

struct BrokenSandbox {
    inner: Arc<dyn InboxSandbox<SqliteInbox>>,
    defect: Defect,
}

#[async_trait]
impl InboxSandbox<BrokenInbox> for BrokenSandbox {
    async fn store(&self) -> Result<BrokenInbox, BoxError> {
        Ok(BrokenStore::with_defect(self.inner.store().await?, self.defect))
    }

    async fn record(&self, db: &mut SqliteConnection, effect: &Effect) -> Result<(), Failure> {
        self.inner.record(db, effect).await
    }

    async fn abort_transaction(&self, db: &mut SqliteConnection) -> Result<(), Failure> {
        self.inner.abort_transaction(db).await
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

    async fn tear_down(&self) -> Result<(), BoxError> {
        self.inner.tear_down().await
    }
}
