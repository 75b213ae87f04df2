//! Reads and deletes what the database records about one source of a consumer.

use aftercommit_core::{ConsumerName, StoreError};
use aftercommit_inbox::driver::control::InstanceState;
use aftercommit_inbox::driver::dead_letters::retry_conflicts;
use aftercommit_inbox::driver::deployment::Deployment;
use aftercommit_inbox::driver::retention::SourceProgress;

use crate::Admin;

/// The records that make the status, the relays and the retention expect a source. After a move, its name can be on several brokers.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct SourceRecords {
    consumer: ConsumerName,
    source: String,
    /// Its progress on each broker.
    pub progress: Vec<SourceProgress>,
    /// Its deployment on each broker.
    pub deployments: Vec<Deployment>,
    /// Whether it has heartbeats or activity, which name no broker.
    pub has_heartbeats: bool,
    /// The process of a responsive instance.
    pub running_instance: Option<String>,
}

impl Admin {
    /// Reads the records of a consumer's queue or topic.
    ///
    /// # Errors
    /// [`StoreError`] if a query fails.
    ///
    /// # Cancel safety
    /// Cancel safe: it only reads.
    pub async fn source_records(
        &self,
        consumer: &ConsumerName,
        source: &str,
    ) -> Result<SourceRecords, StoreError> {
        let is_own = |name: &str, other: &str| name == consumer.as_str() && other == source;
        let mut progress = self.inbox.progress(consumer).await?;
        progress.retain(|it| it.source == source);
        let mut deployments = self.control.deployments().await?;
        deployments.retain(|it| is_own(&it.consumer, &it.source));
        let mut instances = self.control.instances(Some(consumer)).await?;
        instances.retain(|it| it.source == source);
        let reports = self.reports().await?;
        let has_activity = reports.activity.iter().flatten().any(|it| is_own(&it.consumer, &it.source));
        let running = instances.iter().find(|it| it.state != InstanceState::Unresponsive);
        Ok(SourceRecords {
            consumer: consumer.clone(),
            source: source.to_owned(),
            progress,
            deployments,
            has_heartbeats: has_activity || !instances.is_empty(),
            running_instance: running.map(|it| it.process().to_owned()),
        })
    }

    /// Deletes these records, and no message.
    ///
    /// # Errors
    /// [`StoreError`] if a statement fails.
    ///
    /// # Cancel safety
    /// If cancelled, some of them may remain. The deployments are deleted last, so that another run still finds the source.
    pub async fn forget(&self, records: &SourceRecords) -> Result<(), StoreError> {
        let SourceRecords { consumer, source, .. } = records;
        if records.has_heartbeats {
            retry_conflicts(|| self.control.forget_source(consumer, source)).await?;
        }
        for progress in &records.progress {
            retry_conflicts(|| self.inbox.forget_progress(consumer, &progress.broker, source)).await?;
        }
        for deployment in &records.deployments {
            retry_conflicts(|| self.control.forget_deployment(deployment)).await?;
        }
        Ok(())
    }
}
