//! The dead-letter topic as a source that knows where it ends and deletes what was settled.

mod inspector;
mod progress;
mod purge;

use aftercommit_core::{Backlog, Batch, BrokerError, Capabilities, Signal, Source, SourceError};
use async_trait::async_trait;

use crate::client::link::with_link;
use crate::config::Config;
use inspector::{Inspector, Isolation};
use progress::Progress;

/// The end offsets of a dead-letter topic, taken before its source is opened.
pub(crate) struct Snapshot {
    config: Config,
    /// Also the name of the group that reads it.
    topic: String,
    partitions: Vec<Progress>,
}

impl Snapshot {
    pub(crate) async fn take(config: &Config, topic: &str) -> Result<Self, BrokerError> {
        let name = topic.to_owned();
        let partitions = with_link(config, move |link| {
            let metadata = link.metadata(Some(&name))?;
            // Dead letters behind an open transaction are stored too, although they cannot be read yet.
            let inspector = Inspector::open(link.config(), &name, Isolation::Uncommitted)?;
            let partitions = metadata.topics().iter().flat_map(|topic| topic.partitions());
            partitions.map(|one| Ok(Progress::new(one.id(), inspector.stored(one.id())?))).collect()
        });
        Ok(Self { partitions: partitions.await?, config: config.clone(), topic: topic.to_owned() })
    }

    /// Wraps the source that reads this topic.
    pub(crate) fn track(self, inner: impl Source + 'static) -> Box<dyn Source> {
        Box::new(DeadLetterSource { inner: Box::new(inner), snapshot: self })
    }

    fn note(&mut self, position: &str) {
        let Some((partition, offset)) = position.split_once('/') else { return };
        let (Ok(partition), Ok(offset)) = (partition.parse::<i32>(), offset.parse()) else { return };
        if let Some(progress) = self.partitions.iter_mut().find(|known| known.partition == partition) {
            progress.delivered(offset);
        }
    }

    async fn has_remaining(&mut self) -> Result<bool, BrokerError> {
        if self.partitions.iter().all(Progress::is_drained) {
            return Ok(false);
        }
        let (topic, mut partitions) = (self.topic.clone(), self.partitions.clone());
        let result = with_link(&self.config, move |link| {
            let inspector = Inspector::open(link.config(), &topic, Isolation::Committed)?;
            for progress in &mut partitions {
                if progress.has_remaining(&inspector)? {
                    break;
                }
            }
            Ok(partitions)
        });
        self.partitions = result.await?;
        Ok(!self.partitions.iter().all(Progress::is_drained))
    }
}

struct DeadLetterSource {
    inner: Box<dyn Source>,
    snapshot: Snapshot,
}

#[async_trait]
impl Source for DeadLetterSource {
    fn capabilities(&self) -> Capabilities {
        self.inner.capabilities()
    }

    fn health(&self) -> Signal {
        self.inner.health()
    }

    async fn recv(&mut self, max: usize) -> Result<Batch, SourceError> {
        let deliveries = self.inner.recv(max).await?.into_vec();
        for position in deliveries.iter().filter_map(|delivery| delivery.message.origin.position.as_deref()) {
            self.snapshot.note(position);
        }
        Batch::new(deliveries).ok_or(SourceError::Closed)
    }

    async fn backlog(&mut self) -> Result<Backlog, SourceError> {
        match self.snapshot.has_remaining().await {
            Ok(true) => Ok(Backlog::Remaining),
            Ok(false) => Ok(Backlog::Drained),
            Err(error) => Err(SourceError::Backend {
                what: format!("cannot tell whether dead letters remain in topic {}", self.snapshot.topic),
                source: Some(Box::new(error)),
            }),
        }
    }

    async fn close(self: Box<Self>) -> Result<(), SourceError> {
        self.inner.close().await?;
        let Snapshot { config, topic, partitions } = self.snapshot;
        purge::settled(&config, &topic, partitions).await;
        Ok(())
    }
}
