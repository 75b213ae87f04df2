//! Runs one supervisor per partition, and follows changes in the partition count.

use std::collections::HashMap;
use std::sync::Arc;

use aftercommit_core::BrokerError;
use futures_util::future::try_join_all;
use tokio::task::JoinSet;
use tokio::time::{MissedTickBehavior, interval};
use tokio_util::sync::CancellationToken;

use super::buffer::DeliveryBuffer;
use super::health::SourceHealth;
use super::session::Session;
use super::spec::SubscriptionSpec;
use super::supervisor::Supervisor;
use super::watermark::Watermark;
use super::window::max_permits;
use crate::topic::Topic;
use crate::topology;

pub(super) struct PartitionSupervisors {
    /// The topic as a whole.
    spec: SubscriptionSpec,
    /// A non-partitioned topic that is read as well: the retry topic.
    secondary: Option<SubscriptionSpec>,
    buffer: Arc<DeliveryBuffer>,
    health: Arc<SourceHealth>,
    stop: CancellationToken,
    /// The stop token of each partition's supervisor.
    running: HashMap<Topic, CancellationToken>,
    /// Aborted when this is dropped.
    tasks: JoinSet<Result<(), String>>,
}

impl PartitionSupervisors {
    /// Subscribes to all partitions and the secondary topic. Fails if a required subscription fails.
    pub(super) async fn open(
        spec: SubscriptionSpec,
        secondary: Option<SubscriptionSpec>,
        buffer: Arc<DeliveryBuffer>,
        health: Arc<SourceHealth>,
        stop: CancellationToken,
    ) -> Result<Self, BrokerError> {
        let count = topology::exists(&spec.config, &spec.topic, &spec.subscription).await?;
        buffer.set_partitions(count);
        let (running, tasks) = (HashMap::new(), JoinSet::new());
        let mut supervisors = Self { spec, secondary, buffer, health, stop, running, tasks };
        supervisors.subscribe_all(supervisors.partitions(count)).await?;
        // Subscribed last, so that a consumer that the main topic rejects receives no retries.
        supervisors.subscribe_all(supervisors.secondary_specs(count)).await?;
        Ok(supervisors)
    }

    async fn subscribe_all(&mut self, specs: Vec<SubscriptionSpec>) -> Result<(), BrokerError> {
        let opening = specs.into_iter().map(|spec| async {
            let session = match spec.is_optional {
                true => None,
                false => Some(Session::open(&spec, &self.buffer, Watermark::default()).await?),
            };
            Ok::<_, BrokerError>((spec, session))
        });
        let opened: Vec<_> = try_join_all(opening).await?;
        for (spec, session) in opened {
            self.start(spec, session);
        }
        Ok(())
    }

    /// Refreshes the partition count periodically until shutdown. Fails if the last acknowledgements were not
    /// confirmed.
    pub(super) async fn run(mut self) -> Result<(), String> {
        let mut refresh = interval(self.spec.config.partitions_refresh);
        refresh.set_missed_tick_behavior(MissedTickBehavior::Delay);
        refresh.reset();
        let stop = self.stop.clone();
        while stop.run_until_cancelled(refresh.tick()).await.is_some() {
            let lookup = topology::partitions(&self.spec.config, &self.spec.topic);
            match stop.run_until_cancelled(lookup).await {
                Some(Ok(Some(count))) => self.resize(count),
                // The topic is missing. Its supervisors report that and keep retrying.
                Some(Ok(None)) => {}
                Some(Err(error)) => tracing::debug!(%error, "failed to refresh the number of partitions"),
                None => break,
            }
        }
        let mut flushed = Ok(());
        while let Some(ended) = self.tasks.join_next().await {
            flushed = flushed.and(ended.unwrap_or_else(|error| Err(error.to_string())));
        }
        self.health.close();
        flushed
    }

    /// The subscriptions for a topic with `count` partitions.
    fn partitions(&self, count: u32) -> Vec<SubscriptionSpec> {
        let permits = max_permits(self.buffer.prefetch(), count);
        let spec = |topic: Topic| SubscriptionSpec { topic, permits, partitions: count, ..self.spec.clone() };
        self.spec.topic.partitions(count).into_iter().map(spec).collect()
    }

    /// The secondary topic, with the permits of one partition.
    fn secondary_specs(&self, count: u32) -> Vec<SubscriptionSpec> {
        let permits = max_permits(self.buffer.prefetch(), count);
        self.secondary
            .iter()
            .map(|other| SubscriptionSpec { permits, partitions: count, ..other.clone() })
            .collect()
    }

    fn resize(&mut self, count: u32) {
        self.buffer.set_partitions(count);
        let specs = [self.partitions(count), self.secondary_specs(count)].concat();
        self.running.retain(|topic, stop| {
            let stays = specs.iter().any(|spec| spec.topic == *topic);
            if !stays {
                tracing::info!(%topic, "the partition is no longer part of the source");
                stop.cancel();
            }
            stays
        });
        for spec in specs {
            if !self.running.contains_key(&spec.topic) {
                tracing::info!(topic = %spec.topic, "a partition was added");
                self.start(spec, None);
            }
        }
    }

    fn start(&mut self, spec: SubscriptionSpec, first: Option<Session>) {
        let (topic, stop) = (spec.topic.clone(), self.stop.child_token());
        if first.is_none() && !spec.is_optional {
            self.health.set_down(&topic, format!("{}: subscribing", topic.place()));
        }
        let supervisor = Supervisor {
            spec,
            buffer: Arc::clone(&self.buffer),
            health: Arc::clone(&self.health),
            stop: stop.clone(),
        };
        self.tasks.spawn(supervisor.run(first));
        self.running.insert(topic, stop);
    }
}
