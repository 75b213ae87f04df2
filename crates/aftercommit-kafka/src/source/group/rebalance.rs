//! Handles partition assignment and revocation.

use std::sync::Weak;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use rdkafka::consumer::{BaseConsumer, Consumer as _, ConsumerContext, RebalanceProtocol};
use rdkafka::error::{KafkaResult, RDKafkaErrorCode as Code};
use rdkafka::types::RDKafkaRespErr;
use rdkafka::{Offset, TopicPartitionList};

use super::context::{Context, RELEASE_TIMEOUT};
use crate::config::Start;
use crate::error::reason;
use crate::source::buffer::{DeliveryBuffer, End};
use crate::source::health::Aspect;
use crate::source::topics::Partition;
use crate::source::unparker::Unparker;

impl Context {
    /// Must run before the client starts fetching, so that records arrive on the per-partition queues.
    fn open_partitions(&self, partitions: &[Partition]) {
        let Some(client) = self.client.get().and_then(Weak::upgrade) else { return };
        for partition in partitions {
            self.buffer.assign(*partition);
            self.queues.open(&client, &self.settings.topics, *partition, &self.unparker);
        }
    }

    /// Opens the partitions and sets their start positions in `list`.
    fn begin(
        &self,
        client: &BaseConsumer<Self>,
        partitions: &[Partition],
        list: &mut TopicPartitionList,
    ) -> KafkaResult<()> {
        let starts = match self.settings.config.start {
            Start::Earliest => Vec::new(),
            Start::Latest => self.starts.resolve(client, &self.settings, partitions)?,
        };
        for (partition, offset) in &starts {
            list.set_partition_offset(self.topic(), partition.number, Offset::Offset(*offset))?;
        }
        self.open_partitions(partitions);
        self.starts.commit(&starts, &self.buffer, &self.health);
        Ok(())
    }

    /// Waits a bounded time for in-flight deliveries and commits them, so that the next owner starts after them.
    fn on_revoke(&self, client: &BaseConsumer<Self>, partitions: &[Partition]) {
        if self.is_topic_missing.load(Ordering::Relaxed) {
            // The topic may already have been recreated. Committing the old topic's offsets to it would skip records.
            self.buffer.end(&self.buffer.assignments(partitions));
        }
        let revoked = self.buffer.revoke(partitions);
        // After a session timeout another member owns the partitions, and a commit would be rejected.
        if !client.assignment_lost() {
            let deadline = Instant::now() + self.settings.config.drain;
            // The source may be closed meanwhile.
            let closing = || self.stop_signal.deadline();
            let is_late = || Instant::now() >= closing().map_or(deadline, |closing| closing.min(deadline));
            // A closing source does not wait for in-flight deliveries.
            self.poll_until(client, || closing().is_some() || DeliveryBuffer::is_idle(&revoked) || is_late());
            if closing().is_none() {
                self.buffer.clear(&revoked);
            }
            let since = Instant::now();
            let is_released = || self.buffer.is_released(&revoked) || since.elapsed() > RELEASE_TIMEOUT;
            let is_flushed = || self.is_flushed(&revoked) && !self.commits.is_waiting();
            self.poll_until(client, || (is_flushed() && is_released()) || is_late());
        }
        let unfinished = revoked.iter().filter(|assignment| assignment.in_flight() > 0).count();
        if unfinished > 0 {
            let topic = self.topic();
            tracing::debug!(
                topic,
                unfinished,
                "partitions revoked with deliveries in flight; they will be redelivered"
            );
        }
        self.buffer.end(&revoked);
        // The client would keep them paused when they are assigned again.
        let stopped = self.queues.stopped(partitions);
        if !stopped.is_empty()
            && let Err(error) = client.resume(&self.settings.topics.list(&stopped))
        {
            self.fail(End::Stuck(format!("failed to resume a partition: {}", reason(&error))));
        }
        self.queues.close(partitions);
        if client.assignment_lost() {
            self.await_stale_commit(client);
        }
    }

    /// Waits for a commit that was in flight when the session ended. The client holds it until it finds a coordinator,
    /// and if it were sent after rejoining, it could move the next owner's offset back or fence a static member. The
    /// client rejoins only after this returns.
    fn await_stale_commit(&self, client: &BaseConsumer<Self>) {
        let config = &self.settings.config;
        // The longest that the client holds a commit while it has no coordinator.
        let deadline = Instant::now() + config.session_timeout + config.request_timeout;
        let is_over = || Instant::now() >= deadline || self.stop_signal.deadline().is_some();
        self.poll_until(client, || !self.commits.is_waiting() || is_over());
    }

    fn poll_until(&self, client: &BaseConsumer<Self>, is_done: impl Fn() -> bool) {
        while !is_done() {
            self.poll_once(client);
            Unparker::park(Duration::from_millis(10));
        }
    }

    fn change(
        &self,
        client: &BaseConsumer<Self>,
        is_assigned: bool,
        given: &TopicPartitionList,
    ) -> KafkaResult<()> {
        let partitions = self.settings.topics.with_retries(given);
        let mut list = self.settings.topics.list(&partitions);
        if !is_assigned {
            self.on_revoke(client, &partitions);
        } else if let Err(error) = self.begin(client, &partitions, &mut list) {
            // Any guess would either skip records or deliver old ones, so the next client tries again. This one opens none of
            // the partitions, but must accept them: the library cannot leave the group otherwise.
            self.fail(End::Stuck(format!("failed to determine the start position: {}", reason(&error))));
            list.set_all_offsets(Offset::End)?;
        }
        match (is_assigned, client.rebalance_protocol()) {
            (true, RebalanceProtocol::Cooperative) => client.incremental_assign(&list),
            (true, _) => client.assign(&list),
            (false, RebalanceProtocol::Cooperative) => client.incremental_unassign(&list),
            (false, _) => client.unassign(),
        }
    }
}

impl ConsumerContext for Context {
    /// Like rdkafka's default handler, but also assigns and revokes the matching retry tier partitions.
    fn rebalance(&self, client: &BaseConsumer<Self>, event: RDKafkaRespErr, given: &mut TopicPartitionList) {
        let is_assigned = Code::from(event) == Code::AssignPartitions;
        if let Err(error) = self.change(client, is_assigned, given) {
            tracing::warn!(topic = self.topic(), error = %reason(&error), "failed to apply the rebalance");
        }
        self.served.store(true, Ordering::Relaxed);
        let numbers: Vec<_> = given.elements().iter().map(|element| element.partition()).collect();
        if is_assigned {
            self.is_topic_missing.store(false, Ordering::Relaxed);
            tracing::info!(topic = self.topic(), given = ?numbers, "partitions assigned");
            self.health.set_up(Aspect::Join);
            self.health.set_up(Aspect::Group);
            if !numbers.is_empty() {
                self.health.set_up(Aspect::Topic);
            }
        } else {
            tracing::info!(topic = self.topic(), taken = ?numbers, "partitions revoked");
            if self.buffer.partitions().is_empty() {
                self.health.set_down(Aspect::Group, "the group is rebalancing");
            }
        }
    }
}
