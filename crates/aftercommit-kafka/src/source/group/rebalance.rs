//! What the group gives and takes.

use std::sync::Weak;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use rdkafka::consumer::{BaseConsumer, Consumer as _, ConsumerContext, RebalanceProtocol};
use rdkafka::error::{KafkaResult, RDKafkaErrorCode as Code};
use rdkafka::types::RDKafkaRespErr;
use rdkafka::{Offset, TopicPartitionList};

use crate::config::Start;
use crate::error::reason;
use crate::source::buffer::{End, Shelf};
use crate::source::group::context::Context;
use crate::source::group::poller::TIDY_WITHIN;
use crate::source::health::Part;
use crate::source::topics::Partition;
use crate::source::unparker::Bell;

impl Context {
    /// To be called before the client begins to fetch: what it fetches shall come by the partitions' queues.
    fn assigned(&self, partitions: &[Partition]) {
        let Some(client) = self.client.get().and_then(Weak::upgrade) else { return };
        for partition in partitions {
            self.shelf.assign(*partition);
            self.queues.open(&client, &self.terms.topics, *partition, &self.bell);
        }
    }

    /// Opens the partitions and sets their start positions in `list`.
    fn begin(
        &self,
        client: &BaseConsumer<Self>,
        partitions: &[Partition],
        list: &mut TopicPartitionList,
    ) -> KafkaResult<()> {
        let starts = match self.terms.config.start {
            Start::Earliest => Vec::new(),
            Start::Latest => self.starts.resolve(client, partitions)?,
        };
        for (partition, offset) in &starts {
            list.set_partition_offset(self.topic(), partition.number, Offset::Offset(*offset))?;
        }
        self.assigned(partitions);
        self.starts.commit(&starts, &self.shelf, &self.condition);
        Ok(())
    }

    /// Lets what runs finish, within a bound, and commits it, so that the next owner begins behind it.
    fn revoked(&self, client: &BaseConsumer<Self>, partitions: &[Partition]) {
        if self.is_gone.load(Ordering::Relaxed) {
            // The topic may have been made again already. Who commits to the new one what is settled of the old one leaves out
            // messages.
            self.shelf.end(&self.shelf.assigned(partitions));
        }
        let leaving = self.shelf.leave(partitions);
        // Taken already, by time: somebody else reads them, and a commit would be refused.
        if !client.assignment_lost() {
            let deadline = Instant::now() + self.terms.config.drain;
            // The source may be closed meanwhile.
            let closing = || self.stopping.deadline();
            let is_late = || Instant::now() >= closing().map_or(deadline, |closing| closing.min(deadline));
            // Who closes the source waits for nothing that is out.
            self.turn_until(client, || closing().is_some() || Shelf::is_idle(&leaving) || is_late());
            if closing().is_none() {
                self.shelf.clear(&leaving);
            }
            let since = Instant::now();
            let is_tidy = || self.shelf.is_tidy(&leaving) || since.elapsed() > TIDY_WITHIN;
            let is_flushed = || self.is_flushed(&leaving) && !self.commits.is_waiting();
            self.turn_until(client, || (is_flushed() && is_tidy()) || is_late());
        }
        let unfinished = leaving.iter().filter(|assigned| assigned.out() > 0).count();
        if unfinished > 0 {
            let topic = self.topic();
            tracing::debug!(topic, unfinished, "partitions left with messages in work: they come again");
        }
        self.shelf.end(&leaving);
        // The client would keep them paused when they are assigned again.
        let stopped = self.queues.stopped(partitions);
        if !stopped.is_empty()
            && let Err(error) = client.resume(&self.terms.topics.list(&stopped))
        {
            self.fail(End::Stuck(format!("failed to resume a partition: {}", reason(&error))));
        }
        self.queues.close(partitions);
        if client.assignment_lost() {
            self.await_stale_commit(client);
        }
    }

    /// A commit that was on its way when the session ended is held back by the client until there is a
    /// coordinator. Sent after the client has joined anew, it would speak for a membership that it does not
    /// know: it could move the next owner's position back, and fences a static member. The client joins
    /// only when this returns.
    fn await_stale_commit(&self, client: &BaseConsumer<Self>) {
        let config = &self.terms.config;
        // For so long the client may hold a commit back for want of a coordinator.
        let deadline = Instant::now() + config.session_timeout + config.request_timeout;
        let is_over = || Instant::now() >= deadline || self.stopping.deadline().is_some();
        self.turn_until(client, || !self.commits.is_waiting() || is_over());
    }

    fn turn_until(&self, client: &BaseConsumer<Self>, is_so: impl Fn() -> bool) {
        while !is_so() {
            self.turn(client);
            Bell::sleep(Duration::from_millis(10));
        }
    }

    fn change(
        &self,
        client: &BaseConsumer<Self>,
        is_given: bool,
        given: &TopicPartitionList,
    ) -> KafkaResult<()> {
        let partitions = self.terms.topics.with_retries(given);
        let mut list = self.terms.topics.list(&partitions);
        if !is_given {
            self.revoked(client, &partitions);
        } else if let Err(error) = self.begin(client, &partitions, &mut list) {
            // Any guess would either skip records or deliver old ones, so the next client tries again. This one opens none of
            // the partitions, but must accept them: the library cannot leave the group otherwise.
            self.fail(End::Stuck(format!("failed to determine the start position: {}", reason(&error))));
            list.set_all_offsets(Offset::End)?;
        }
        match (is_given, client.rebalance_protocol()) {
            (true, RebalanceProtocol::Cooperative) => client.incremental_assign(&list),
            (true, _) => client.assign(&list),
            (false, RebalanceProtocol::Cooperative) => client.incremental_unassign(&list),
            (false, _) => client.unassign(),
        }
    }
}

impl ConsumerContext for Context {
    /// As the library does it, with the partitions that go along with those of the group.
    fn rebalance(&self, client: &BaseConsumer<Self>, event: RDKafkaRespErr, given: &mut TopicPartitionList) {
        let is_given = Code::from(event) == Code::AssignPartitions;
        if let Err(error) = self.change(client, is_given, given) {
            tracing::warn!(topic = self.topic(), error = %reason(&error), "the group failed to rebalance");
        }
        self.served.store(true, Ordering::Relaxed);
        let numbers: Vec<_> = given.elements().iter().map(|element| element.partition()).collect();
        if is_given {
            self.is_gone.store(false, Ordering::Relaxed);
            tracing::info!(topic = self.topic(), given = ?numbers, "partitions assigned");
            self.condition.set_up(Part::Group);
            if !numbers.is_empty() {
                self.condition.set_up(Part::Topic);
            }
        } else {
            tracing::info!(topic = self.topic(), taken = ?numbers, "partitions taken");
            if self.shelf.partitions().is_empty() {
                self.condition.set_down(Part::Group, "the group rebalances");
            }
        }
    }
}
