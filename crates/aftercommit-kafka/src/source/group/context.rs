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

use crate::client::{self, Memory};
use crate::error::reason;
use crate::source::buffer::{End, Shelf};
use crate::source::fetch::corrupt::is_corrupt;
use crate::source::fetch::monitor::Monitor;
use crate::source::fetch::queues::Queues;
use crate::source::group::commits::{Commits, News};
use crate::source::group::deleted_tiers::Vanished;
use crate::source::group::learn::learn;
use crate::source::group::membership::Terms;
use crate::source::group::poller::Stopping;
use crate::source::group::start::Starts;
use crate::source::group::unflushed::Unflushed;
use crate::source::health::{Condition, Part};
use crate::source::partition::assignment::Assigned;
use crate::source::topics::Partition;
use crate::source::unparker::Bell;

/// Everything that happens on the threads of a source.
pub(crate) struct Context {
    pub(crate) terms: Terms,
    pub(crate) shelf: Arc<Shelf>,
    pub(crate) bell: Bell,
    pub(crate) condition: Condition,
    pub(crate) stopping: Stopping,
    pub(crate) client: OnceLock<Weak<BaseConsumer<Self>>>,
    pub(crate) queues: Queues,
    pub(crate) commits: Commits,
    pub(crate) starts: Starts,
    monitor: Monitor,
    memory: Memory,
    vanished: Vanished,
    /// The client had something to say that is no message and no error.
    pub(crate) served: AtomicBool,
    /// The group's topic is not there any more.
    pub(crate) is_gone: AtomicBool,
}

impl Context {
    pub(crate) fn new(
        terms: Terms,
        shelf: Arc<Shelf>,
        bell: Bell,
        condition: Condition,
        stopping: Stopping,
    ) -> Self {
        let (client, queues, commits) = (OnceLock::new(), Queues::default(), Commits::default());
        let (memory, served, is_gone) = (Memory::default(), AtomicBool::new(false), AtomicBool::new(false));
        let (vanished, starts, monitor) = (Vanished::default(), Starts::default(), Monitor::new(&terms));
        Self {
            terms,
            shelf,
            bell,
            condition,
            stopping,
            client,
            queues,
            commits,
            starts,
            monitor,
            memory,
            vanished,
            served,
            is_gone,
        }
    }

    /// The client that this context belongs to. To be called before it is polled.
    pub(crate) fn belong_to(&self, client: &Arc<BaseConsumer<Self>>) {
        // Set once, where the client is made.
        let _ = self.client.set(Arc::downgrade(client));
    }

    /// For the log.
    pub(crate) fn topic(&self) -> &str {
        self.terms.topics.own()
    }

    /// One turn of the polling thread: serves the client, fills the shelf. Does not wait. Answers when the next message is due
    /// that has to wait, if one has.
    pub(crate) fn turn(&self, client: &BaseConsumer<Self>) -> Option<Instant> {
        loop {
            self.served.store(false, Ordering::Relaxed);
            match client.poll(Duration::ZERO) {
                // Fetched before its partition had a queue of its own.
                Some(Ok(message)) => self.queues.lay(&self.terms.topics, &message),
                Some(Err(error)) => self.note(&error),
                // As well after a line of its log or a rebalance, behind which more may wait.
                None if self.served.load(Ordering::Relaxed) => {}
                None => break,
            }
        }
        let found = self.queues.fill(&self.shelf, &self.terms.topics);
        let (missing, others): (Vec<_>, Vec<_>) =
            found.errors.into_iter().partition(|(_, error)| is_missing(error));
        for (partition, error) in &others {
            self.note_partition(client, *partition, error);
        }
        self.miss(missing.into_iter().map(|(partition, _)| partition).collect());
        if self.vanished.are_forgotten() {
            self.join_again(client);
        }
        self.starts.check(&self.shelf, &self.condition);
        found.due
    }

    /// Partitions are not there any more. Of the subscription's own topic the group says so itself: it takes them away, and gives
    /// them anew when they are there again. Nobody does that with those that go along with them.
    fn miss(&self, mut missing: Vec<Partition>) {
        missing.retain(|partition| !partition.is_own());
        let Some(first) = missing.first() else { return };
        let topic = self.terms.topics.name(*first);
        tracing::warn!(topic, "it is missing: messages that fail have no place to wait in");
        missing.retain(|partition| self.shelf.has_place(*partition));
        if !missing.is_empty() {
            // The new one may be there already: nothing may be committed to it for the old one.
            self.shelf.end(&self.shelf.assigned(&missing));
            self.vanished.add(missing);
        }
    }

    fn join_again(&self, client: &BaseConsumer<Self>) {
        client.unsubscribe();
        if let Err(error) = client.subscribe(&[self.topic()]) {
            self.fail(End::Stuck(reason(&error)));
        }
    }

    /// One turn of the committing thread: waits for the broker's answer. Answers whether there was anything
    /// to commit.
    pub(crate) fn commit(&self, client: &BaseConsumer<Self>) -> Result<bool, KafkaError> {
        let Terms { config, topics, .. } = &self.terms;
        let within = config.request_timeout;
        let learnt = learn(client, topics, &self.shelf, within)
            .and_then(|()| self.vanished.ask(client, topics, within));
        match &learnt {
            Ok(()) => self.condition.set_up(Part::Place),
            Err(error) => {
                let reason = reason(error);
                self.condition.set_down(Part::Place, format!("the group's place is not known: {reason}"));
            }
        }
        let made = self.commits.make(client, topics, &self.shelf, &self.condition);
        if !matches!(made, Ok(false)) {
            // Who lets partitions go waits for this.
            self.bell.ring();
        }
        if made? { Ok(true) } else { learnt.map(|()| false) }
    }

    /// Hands out nothing more of any partition.
    pub(crate) fn leave_all(&self) -> Vec<Arc<Assigned>> {
        self.shelf.close();
        self.shelf.leave(&self.shelf.partitions())
    }

    /// Whether the broker has confirmed all that is settled.
    pub(crate) fn is_flushed(&self, leaving: &[Arc<Assigned>]) -> bool {
        self.shelf.is_flushed(leaving) && !self.commits.is_telling()
    }

    /// What is settled of these assignments and not known to be committed.
    pub(crate) fn unflushed(&self, leaving: &[Arc<Assigned>]) -> News {
        let mut news = self.shelf.news();
        news.retain(|(other, _)| leaving.iter().any(|assigned| Arc::ptr_eq(assigned, other)));
        news.sort_by_key(|(assigned, _)| assigned.partition());
        news
    }

    /// What is known of why this is not committed.
    pub(crate) fn why_unflushed(&self, owed: &News) -> Unflushed {
        let in_words = |assigned: &Assigned| self.terms.topics.in_words(assigned.partition());
        Unflushed {
            positions: owed.iter().map(|(assigned, position)| (in_words(assigned), *position)).collect(),
            waiting: self.commits.waiting_since().map(|since| since.elapsed()),
            failed: self.commits.failed(),
            has_forgotten: self.has_forgotten(),
        }
    }

    /// Whether the client speaks to nobody any more, so that nothing of it will be answered.
    pub(crate) fn has_forgotten(&self) -> bool {
        self.memory.is_gone()
    }

    /// Markers of transactions lie behind the last message and are never handed out. The client's position
    /// passes them when they come out of its queues, which this thread empties into the shelf: nothing that
    /// lies below it is still to come, but for what was read before it was due.
    fn pass(&self, client: &BaseConsumer<Self>) {
        let Ok(positions) = client.position() else { return };
        for element in positions.elements() {
            let partition = self.terms.topics.find(element.topic(), element.partition());
            if let (Some(partition), Offset::Offset(position)) = (partition, element.offset()) {
                self.shelf.pass(partition, self.queues.pass(partition, position));
            }
        }
    }

    pub(crate) fn fail(&self, end: End) {
        if let End::Fenced(text) | End::Failed(text) | End::Stuck(text) | End::Mute(text) = &end {
            tracing::error!(topic = self.topic(), error = %text, "the client has ended");
            self.condition.set_down(Part::End, text);
        }
        self.shelf.fail(end);
    }

    /// Handles an error from a partition's queue. The monitor reports its effect on health.
    fn note_partition(&self, client: &BaseConsumer<Self>, partition: Partition, error: &KafkaError) {
        if is_corrupt(error) {
            // Its queue is not read either way. Unpaused, the client would refetch the batch without a backoff.
            if let Err(error) = client.pause(&self.terms.topics.list(&[partition])) {
                tracing::debug!(?partition, error = %reason(&error), "failed to pause a partition");
            }
        } else if error.rdkafka_error_code() != Some(Code::TopicAuthorizationFailed) {
            self.note(error);
        }
    }

    fn note(&self, error: &KafkaError) {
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
                self.is_gone.store(true, Ordering::Relaxed);
                self.condition.set_down(Part::Topic, format!("the topic {} does not exist", self.topic()));
            }
            Code::TopicAuthorizationFailed | Code::GroupAuthorizationFailed => {
                tracing::error!(topic = self.topic(), error = %text, "reading is not allowed");
                self.condition.set_down(Part::Access, text);
            }
            Code::AllBrokersDown | Code::Authentication | Code::SaslAuthenticationFailed => {
                self.condition.set_down(Part::Link, text);
            }
            _ => tracing::debug!(error = %text, "the client says"),
        }
    }
}

/// Whether a partition is not there (any more).
pub(crate) fn is_missing(error: &KafkaError) -> bool {
    let codes =
        [Code::UnknownTopicOrPartition, Code::UnknownTopic, Code::UnknownPartition, Code::UnknownTopicId];
    error.rdkafka_error_code().is_some_and(|code| codes.contains(&code))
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
        client::log(level, facility, text);
    }

    fn stats(&self, statistics: Statistics) {
        self.served.store(true, Ordering::Relaxed);
        if self.memory.note(&statistics) {
            return self.fail(End::Mute("the client has forgotten all brokers".to_owned()));
        }
        if statistics.brokers.values().any(|broker| broker.state == "UP") {
            self.condition.set_up(Part::Link);
        } else {
            self.condition.set_down(Part::Link, "no broker is connected");
        }
        // A member that is denied the group or the topic's metadata cannot stay joined.
        if statistics.cgrp.as_ref().is_some_and(|group| group.state == "up" && group.join_state == "steady") {
            self.condition.set_up(Part::Access);
        }
        if let Some(client) = self.client.get().and_then(Weak::upgrade) {
            self.pass(&client);
            self.monitor.inspect(&client, &statistics);
        }
    }
}

#[cfg(test)]
mod tests;
