use std::sync::Arc;
use std::time::Duration;

use aftercommit_core::BoxError;
use aftercommit_outbox::{OutboxAdmin, OutboxStore};
use async_trait::async_trait;
use parking_lot::Mutex;

use super::{Broken, BrokenOutbox, SharedState};
use crate::forward::forward;
use crate::outbox::sandbox::{OutboxFixture, OutboxSandbox, Row, Writer};

/// A fixture whose outbox stores have one defect.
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
impl<S: OutboxStore, F: OutboxFixture<S>> OutboxFixture<BrokenOutbox<S>> for BrokenFixture<F> {
    async fn sandbox(&self, trial: &str) -> Result<Arc<dyn OutboxSandbox<BrokenOutbox<S>>>, BoxError> {
        let inner = self.inner.sandbox(trial).await?;
        Ok(Arc::new(BrokenSandbox { inner, broken: self.broken, shared: Arc::default() }))
    }

    fn one_writer(&self) -> Option<&'static str> {
        self.inner.one_writer()
    }
}

struct BrokenSandbox<S: OutboxStore> {
    inner: Arc<dyn OutboxSandbox<S>>,
    broken: Broken,
    shared: Arc<Mutex<SharedState>>,
}

forward! {
    [impl<S: OutboxStore> OutboxSandbox<BrokenOutbox<S>> for BrokenSandbox<S>] {
        async fn store(&self) -> Result<BrokenOutbox<S>, BoxError> {
            let sandbox = Arc::clone(&self.inner);
            let shared = Arc::clone(&self.shared);
            Ok(BrokenOutbox {
                inner: self.inner.store().await?,
                broken: self.broken,
                sandbox,
                shared,
                reading: tokio::sync::Mutex::default(),
            })
        }

        fn admin<'a>(&self, store: &'a BrokenOutbox<S>) -> &'a dyn OutboxAdmin {
            self.inner.admin(&store.inner)
        }

        async fn writer(&self, in_transaction: bool) -> Result<Box<dyn Writer<BrokenOutbox<S>>>, BoxError> {
            Ok(Box::new(WriterAdapter(self.inner.writer(in_transaction).await?)))
        }
    }

    to self.inner;
    async fn insert(&self, destination: &str, payload: &str, headers: &str) -> Result<(), BoxError>;
    async fn pass(&self, time: Duration) -> Result<(), BoxError>;
    async fn rows(&self) -> Result<Vec<Row>, BoxError>;
    async fn tear_down(&self) -> Result<(), BoxError>;
}

/// Adapts a writer to the wrapped store's type.
struct WriterAdapter<S: OutboxStore>(Box<dyn Writer<S>>);

#[async_trait]
impl<S: OutboxStore> Writer<BrokenOutbox<S>> for WriterAdapter<S> {
    fn connection(&mut self) -> &mut S::Connection {
        self.0.connection()
    }

    async fn end(self: Box<Self>, commit: bool) -> Result<(), BoxError> {
        self.0.end(commit).await
    }
}
