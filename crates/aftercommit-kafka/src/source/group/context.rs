//! What happens on the threads of a source, and what the client says while it is polled.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock, Weak};
use std::time::{Duration, Instant};

use rdkafka::Offset;
use rdkafka::client::ClientContext;
use rdkafka::config::RDKafkaLogLevel;
use rdkafka::consumer::{BaseConsumer, Consumer as _};
use rdkafka::error::{KafkaError, RDKafkaErrorCode as Code};
use rdkafka::statistics::Statistics;

use super::commits::{Commits, Uncommitted};
use super::committed::load;
use super::deleted_tiers::DeletedTiers;
use super::start::Starts;
use super::unflushed::Unflushed;
use crate::client::context::{KnownBrokers, log};
use crate::error::{is_missing, reason};
use crate::source::buffer::{DeliveryBuffer, End};
use crate::source::fetch::corrupt::is_corrupt;
use crate::source::fetch::monitor::Monitor;
use crate::source::fetch::queues::Queues;
use crate::source::health::{Aspect, SourceHealth};
use crate::source::partition::assignment::Assignment;
use crate::source::settings::SourceSettings;
use crate::source::topics::Partition;
use crate::source::unparker::Unparker;

/// How much longer a partition is kept for a commit that spares the next owner suspicions, and tells of nothing settled.
pub(crate) const RELEASE_TIMEOUT: Duration = Duration::from_secs(5);

/// Whether a source is to end, and by when.
#[derive(Clone, Debug, Default)]
pub(crate) struct StopSignal(Arc<OnceLock<Instant>>);

impl StopSignal {
    /// To be done with everything within this time from now on. Said twice, the first counts.
    pub(crate) fn within(&self, time: Duration) {
        let _ = self.0.set(Instant::now() + time);
    }

    pub(crate) fn deadline(&self) -> Option<Instant> {
        self.0.get().copied()
    }
}

/// Everything that happens on the threads of a source.
pub(crate) struct Context {
    pub(crate) settings: SourceSettings,
    pub(crate) buffer: Arc<DeliveryBuffer>,
    pub(crate) unparker: Unparker,
    pub(crate) health: SourceHealth,
    pub(crate) stop_signal: StopSignal,
    pub(crate) client: OnceLock<Weak<BaseConsumer<Self>>>,
    pub(crate) queues: Queues<Self>,
    pub(crate) commits: Commits,
    pub(crate) starts: Starts,
    monitor: Monitor,
    known_brokers: KnownBrokers,
    deleted_tiers: DeletedTiers,
    /// The client had something to say that is no message and no error.
    pub(crate) served: AtomicBool,
    /// The group's topic is not there any more.
    pub(crate) is_topic_missing: AtomicBool,
}

impl Context {
    pub(crate) fn new(
        settings: SourceSettings,
        buffer: Arc<DeliveryBuffer>,
        unparker: Unparker,
        health: SourceHealth,
        stop_signal: StopSignal,
    ) -> Self {
        Self {
            client: OnceLock::new(),
            queues: Queues::new(),
            commits: Commits::default(),
            starts: Starts::default(),
            monitor: Monitor::new(&settings),
            known_brokers: KnownBrokers::default(),
            deleted_tiers: DeletedTiers::default(),
            served: AtomicBool::new(false),
            is_topic_missing: AtomicBool::new(false),
            settings,
            buffer,
            unparker,
            health,
            stop_signal,
        }
    }

    /// The client that this context belongs to. To be called before it is polled.
    pub(crate) fn set_client(&self, client: &Arc<BaseConsumer<Self>>) {
        // Set once, where the client is made.
        let _ = self.client.set(Arc::downgrade(client));
    }

    /// For the log.
    pub(crate) fn topic(&self) -> &str {
        self.settings.topics.source()
    }

    /// One turn of the polling thread: serves the client, fills the shelf. Does not wait. Answers when the next message is due
    /// that has to wait, if one has.
    pub(crate) fn poll_once(&self, client: &BaseConsumer<Self>) -> Option<Instant> {
        loop {
            self.served.store(false, Ordering::Relaxed);
            match client.poll(Duration::ZERO) {
                // Fetched before its partition had a queue of its own.
                Some(Ok(message)) => self.queues.push(&self.settings.topics, &message),
                Some(Err(error)) => self.on_error(&error),
                // As well after a line of its log or a rebalance, behind which more may wait.
                None if self.served.load(Ordering::Relaxed) => {}
                None => break,
            }
        }
        let found = self.queues.fill(&self.buffer, &self.settings.topics);
        let (missing, others): (Vec<_>, Vec<_>) =
            found.errors.into_iter().partition(|(_, error)| is_missing(error));
        for (partition, error) in &others {
            self.on_partition_error(client, *partition, error);
        }
        self.on_missing(missing.into_iter().map(|(partition, _)| partition).collect());
        if self.deleted_tiers.take_rejoin() {
            self.resubscribe(client);
        }
        self.starts.check(&self.buffer, &self.health);
        found.due
    }

    /// Partitions are not there any more. Of the subscription's own topic the group says so itself: it takes them away, and gives
    /// them anew when they are there again. Nobody does that with those that go along with them.
    fn on_missing(&self, mut missing: Vec<Partition>) {
        missing.retain(|partition| !partition.is_source());
        let Some(first) = missing.first() else { return };
        let topic = self.settings.topics.name(*first);
        tracing::warn!(topic, "it is missing: messages that fail have no place to wait in");
        missing.retain(|partition| self.buffer.has_position(*partition));
        if !missing.is_empty() {
            // The new one may be there already: nothing may be committed to it for the old one.
            self.buffer.end(&self.buffer.assignments(&missing));
            self.deleted_tiers.add(missing);
        }
    }

    fn resubscribe(&self, client: &BaseConsumer<Self>) {
        client.unsubscribe();
        if let Err(error) = client.subscribe(&[self.topic()]) {
            self.fail(End::Stuck(reason(&error)));
        }
    }

    /// One turn of the committing thread: waits for the broker's answer. Answers whether there was anything
    /// to commit.
    pub(crate) fn commit(&self, client: &BaseConsumer<Self>) -> Result<bool, KafkaError> {
        let SourceSettings { config, topics, .. } = &self.settings;
        let timeout = config.request_timeout;
        let loaded = load(client, topics, &self.buffer, timeout)
            .and_then(|()| self.deleted_tiers.check_offsets(client, topics, timeout));
        match &loaded {
            Ok(()) => self.health.set_up(Aspect::Position),
            Err(error) => {
                let reason = reason(error);
                self.health.set_down(Aspect::Position, format!("the group's place is not known: {reason}"));
            }
        }
        let result = self.commits.commit_next(client, topics, &self.starts, &self.buffer, &self.health);
        if !matches!(result, Ok(false)) {
            // Who lets partitions go waits for this.
            self.unparker.unpark();
        }
        if result? { Ok(true) } else { loaded.map(|()| false) }
    }

    /// Hands out nothing more of any partition.
    pub(crate) fn revoke_all(&self) -> Vec<Arc<Assignment>> {
        self.buffer.close();
        self.buffer.revoke(&self.buffer.partitions())
    }

    /// Whether the broker has confirmed all that is settled.
    pub(crate) fn is_flushed(&self, revoked: &[Arc<Assignment>]) -> bool {
        self.buffer.is_flushed(revoked) && !self.commits.is_advancing()
    }

    /// What is settled of these assignments and not known to be committed.
    pub(crate) fn unflushed(&self, revoked: &[Arc<Assignment>]) -> Uncommitted {
        let mut uncommitted = self.buffer.uncommitted();
        uncommitted.retain(|(other, _)| revoked.iter().any(|assignment| Arc::ptr_eq(assignment, other)));
        uncommitted.sort_by_key(|(assignment, _)| assignment.partition());
        uncommitted
    }

    /// What is known of why this is not committed.
    pub(crate) fn diagnose(&self, pending: &Uncommitted) -> Unflushed {
        let describe = |assignment: &Assignment| self.settings.topics.describe(assignment.partition());
        Unflushed {
            positions: pending
                .iter()
                .map(|(assignment, position)| (describe(assignment), *position))
                .collect(),
            waiting: self.commits.waiting_since().map(|since| since.elapsed()),
            failed: self.commits.failed(),
            has_lost_brokers: self.has_lost_brokers(),
        }
    }

    /// Whether the client speaks to nobody any more, so that nothing of it will be answered.
    pub(crate) fn has_lost_brokers(&self) -> bool {
        self.known_brokers.is_lost()
    }

    /// Markers of transactions lie behind the last message and are never handed out. The client's position
    /// passes them when they come out of its queues, which this thread empties into the shelf: nothing that
    /// lies below it is still to come, but for what was read before it was due.
    fn pass(&self, client: &BaseConsumer<Self>) {
        let Ok(positions) = client.position() else { return };
        for element in positions.elements() {
            let partition = self.settings.topics.find(element.topic(), element.partition());
            if let (Some(partition), Offset::Offset(position)) = (partition, element.offset()) {
                self.buffer.pass(partition, self.queues.pass(partition, position));
            }
        }
    }

    pub(crate) fn fail(&self, end: End) {
        if let End::Fenced(text) | End::Failed(text) | End::Stuck(text) | End::BrokersLost(text) = &end {
            tracing::error!(topic = self.topic(), error = %text, "the client has ended");
            self.health.set_down(Aspect::End, text);
        }
        self.buffer.fail(end);
    }

    /// Handles an error from a partition's queue. The monitor reports its effect on health.
    fn on_partition_error(&self, client: &BaseConsumer<Self>, partition: Partition, error: &KafkaError) {
        if is_corrupt(error) {
            // Its queue is not read either way. Unpaused, the client would refetch the batch without a backoff.
            if let Err(error) = client.pause(&self.settings.topics.list(&[partition])) {
                tracing::debug!(?partition, error = %reason(&error), "failed to pause a partition");
            }
        } else if error.rdkafka_error_code() != Some(Code::TopicAuthorizationFailed) {
            self.on_error(error);
        }
    }

    fn on_error(&self, error: &KafkaError) {
        let text = reason(error);
        let Some(code) = error.rdkafka_error_code() else {
            return tracing::debug!(error = %text, "the client says");
        };
        match code {
            _ if matches!(error, KafkaError::MessageConsumptionFatal(_)) => {
                self.fail(fatal(code, text));
            }
            _ if leaves_unread(error, code) => {
                self.fail(End::Stuck(format!("the group's place in its partitions is not known: {text}")));
            }
            Code::UnknownTopicOrPartition | Code::UnknownTopic | Code::UnknownTopicId => {
                self.is_topic_missing.store(true, Ordering::Relaxed);
                self.health.set_down(Aspect::Topic, format!("the topic {} does not exist", self.topic()));
            }
            Code::TopicAuthorizationFailed | Code::GroupAuthorizationFailed => {
                tracing::error!(topic = self.topic(), error = %text, "reading is not allowed");
                self.health.set_down(Aspect::Access, text);
            }
            Code::AllBrokersDown | Code::Authentication | Code::SaslAuthenticationFailed => {
                self.health.set_down(Aspect::Link, text);
            }
            _ => tracing::debug!(error = %text, "the client says"),
        }
    }
}

/// Whether partitions stay unread: the coordinator moved or restarts just when it is asked for the place in new ones, or the
/// connection ends then and the assignment changes, too. The client does not ask again (librdkafka's issue 5586).
const fn leaves_unread(error: &KafkaError, code: Code) -> bool {
    match code {
        Code::NotCoordinator | Code::CoordinatorNotAvailable => true,
        // Of a connection alone, they are mended by the client itself.
        Code::BrokerTransportFailure
        | Code::OperationTimedOut
        | Code::TimedOutQueue
        | Code::RequestTimedOut
        | Code::CoordinatorLoadInProgress
        | Code::WaitingForCoordinator
        | Code::NoOffset => matches!(error, KafkaError::MessageConsumption(_)),
        _ => false,
    }
}

/// What an operator can do about an error that ends the client.
fn fatal(code: Code, text: String) -> End {
    match code {
        Code::FencedInstanceId | Code::Fenced => End::Fenced(
            "fenced: the group knows this group.instance.id under another membership; if another process \
             has the same, give each its own"
                .to_owned(),
        ),
        _ => End::Failed(text),
    }
}

impl ClientContext for Context {
    fn log(&self, level: RDKafkaLogLevel, facility: &str, text: &str) {
        self.served.store(true, Ordering::Relaxed);
        // The only notice that the client gives of a reset after an out-of-range position.
        if matches!((level, facility), (RDKafkaLogLevel::Warning, "OFFSET")) {
            self.queues.reset();
        }
        log(level, facility, text);
    }

    fn stats(&self, statistics: Statistics) {
        self.served.store(true, Ordering::Relaxed);
        if self.known_brokers.note(&statistics) {
            return self.fail(End::BrokersLost("the client has forgotten all brokers".to_owned()));
        }
        if statistics.brokers.values().any(|broker| broker.state == "UP") {
            self.health.set_up(Aspect::Link);
        } else {
            self.health.set_down(Aspect::Link, "no broker is connected");
        }
        // A member that is denied the group or the topic's metadata cannot stay joined.
        if statistics.cgrp.as_ref().is_some_and(|group| group.state == "up" && group.join_state == "steady") {
            self.health.set_up(Aspect::Access);
        }
        if let Some(client) = self.client.get().and_then(Weak::upgrade) {
            self.pass(&client);
            let (failure, is_abandoned) =
                self.monitor.inspect(&client, &self.settings, &self.queues, &self.buffer, &statistics);
            if is_abandoned {
                self.fail(End::Stuck("the client did not start fetching its assigned partitions".to_owned()));
            }
            self.health.set(Aspect::Fetch, failure);
        }
    }
}

#[cfg(test)]
mod tests;
