//! Dead letters on a broker that stores an offset instead of each acknowledgement.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};

use aftercommit::Broker;
use aftercommit::core::{
    Acker, Backlog, Batch, Capabilities, Redelivery, SettleError, Settled, Settlement, Signal, Source,
    SourceError,
};
use aftercommit::memory::MemoryBroker;
use async_trait::async_trait;

use crate::wrapped::wrap_dead_letters;

/// When the reader closes, acknowledgements after the first unsettled dead letter are lost.
pub(crate) fn with_offsets(broker: MemoryBroker) -> Arc<dyn Broker> {
    wrap_dead_letters(broker, |inner| OffsetSource { inner, next: 0, settled: Arc::default() })
}

struct OffsetSource {
    inner: Box<dyn Source>,
    next: u64,
    settled: Arc<Mutex<Offsets>>,
}

#[derive(Default)]
struct Offsets {
    position: u64,
    ahead: BTreeMap<u64, Box<dyn Acker>>,
}

impl Offsets {
    /// The dead letters before the first unsettled one.
    fn covered(&mut self) -> Vec<Box<dyn Acker>> {
        let mut covered = Vec::new();
        while let Some(acker) = self.ahead.remove(&self.position) {
            covered.push(acker);
            self.position += 1;
        }
        covered
    }
}

#[async_trait]
#[deny(clippy::missing_trait_methods)]
impl Source for OffsetSource {
    fn capabilities(&self) -> Capabilities {
        let mut capabilities = self.inner.capabilities();
        capabilities.settlement = Settlement::UpTo;
        capabilities
    }

    fn health(&self) -> Signal {
        self.inner.health()
    }

    async fn recv(&mut self, max: usize) -> Result<Batch, SourceError> {
        let batch = self.inner.recv(max).await?;
        let counted = batch.into_iter().map(|delivery| {
            let (number, settled) = (self.next, Arc::clone(&self.settled));
            self.next += 1;
            delivery.map_acker(|inner| Box::new(OffsetAcker { inner, number, settled }))
        });
        Ok(Batch::new(counted.collect()).expect("the batch is not empty"))
    }

    async fn close(self: Box<Self>) -> Result<(), SourceError> {
        self.inner.close().await
    }

    /// The reader has to rely on its idle timeout.
    async fn backlog(&mut self) -> Result<Backlog, SourceError> {
        Ok(Backlog::Unknown)
    }
}

struct OffsetAcker {
    inner: Box<dyn Acker>,
    number: u64,
    settled: Arc<Mutex<Offsets>>,
}

#[async_trait]
#[deny(clippy::missing_trait_methods)]
impl Acker for OffsetAcker {
    #[expect(clippy::disallowed_methods, reason = "this decorator forwards the caller's ack")]
    async fn ack(self: Box<Self>) -> Result<Settled, SettleError> {
        let Self { inner, number, settled } = *self;
        let covered = {
            let mut offsets = settled.lock().unwrap();
            offsets.ahead.insert(number, inner);
            offsets.covered()
        };
        let is_covered = !covered.is_empty();
        for acker in covered {
            acker.ack().await?;
        }
        Ok(if is_covered { Settled::Confirmed } else { Settled::Staged })
    }

    async fn give_back(self: Box<Self>, when: Redelivery) -> Result<Settled, SettleError> {
        self.inner.give_back(when).await
    }

    fn is_lost(&self) -> bool {
        self.inner.is_lost()
    }
}
