use aftercommit::core::{Backlog, Batch, Capabilities, Delivery, Signal, Source, SourceError};
use async_trait::async_trait;

use super::acker::LabAcker;
use super::journal::{Journal, Receipt};
use crate::crash_trigger::CrashTrigger;

/// A source decorator that logs each delivery.
pub(super) struct LabSource {
    inner: Box<dyn Source>,
    journal: Journal,
    trigger: CrashTrigger,
    /// Received but not yet logged. Kept across calls, which makes `recv` cancel safe.
    pending: Option<Vec<Delivery>>,
}

impl LabSource {
    pub(super) fn new(inner: Box<dyn Source>, journal: Journal, trigger: CrashTrigger) -> Self {
        Self { inner, journal, trigger, pending: None }
    }

    fn instrument(&self, delivery: Delivery, receipt: Receipt) -> Delivery {
        self.journal.received(&receipt);
        let journal = self.journal.clone();
        let trigger = self.trigger.clone();
        delivery.map_acker(|inner| Box::new(LabAcker { inner, receipt, journal, trigger }))
    }
}

#[async_trait]
#[deny(clippy::missing_trait_methods)]
impl Source for LabSource {
    fn capabilities(&self) -> Capabilities {
        self.inner.capabilities()
    }

    fn health(&self) -> Signal {
        self.inner.health()
    }

    async fn recv(&mut self, max: usize) -> Result<Batch, SourceError> {
        if self.pending.is_none() {
            self.pending = Some(self.inner.recv(max).await?.into_vec());
        }
        let mut receipts = Vec::new();
        let hint = self.inner.capabilities().hint;
        for delivery in self.pending.as_deref().unwrap_or_default() {
            receipts.push(self.journal.receipt(&delivery.message, delivery.redelivered, hint).await);
        }
        let journal = self.journal.clone();
        let _guard = journal.broker_lock().await;
        let deliveries = self.pending.take().unwrap_or_default();
        let both = deliveries.into_iter().zip(receipts);
        let instrumented = both.map(|(delivery, receipt)| self.instrument(delivery, receipt));
        Batch::new(instrumented.collect()).ok_or(SourceError::Closed)
    }

    async fn close(self: Box<Self>) -> Result<(), SourceError> {
        self.inner.close().await
    }

    async fn backlog(&mut self) -> Result<Backlog, SourceError> {
        if self.pending.is_some() { Ok(Backlog::Remaining) } else { self.inner.backlog().await }
    }
}
