//! Commits offsets with blocking calls. An asynchronous commit would get no response, because rdkafka sets no callback.

use std::sync::Arc;
use std::time::Instant;

use parking_lot::Mutex;
use rdkafka::consumer::{BaseConsumer, CommitMode, Consumer as _, ConsumerContext};
use rdkafka::error::{KafkaError, KafkaResult, RDKafkaErrorCode as Code};
use rdkafka::{Offset, TopicPartitionList};

use super::start::Starts;
use crate::error::reason;
use crate::source::buffer::DeliveryBuffer;
use crate::source::health::{Aspect, SourceHealth};
use crate::source::partition::PendingCommit;
use crate::source::partition::assignment::Assignment;
use crate::source::partition::reservation;
use crate::source::topics::Topics;

pub(crate) type Uncommitted = Vec<(Arc<Assignment>, i64)>;

/// Commits offsets one request at a time: the client could resend an older commit after a newer one. Whatever is
/// settled meanwhile goes into the next.
#[derive(Debug, Default)]
pub(crate) struct Commits(Mutex<State>);

#[derive(Debug, Default)]
struct State {
    /// When the in-flight commit started.
    since: Option<Instant>,
    /// Whether the in-flight commit may advance an offset. If not, no flush has to wait for it.
    advances_offset: bool,
    /// Why the last commit failed.
    failed: Option<String>,
    /// The topic of the last commit.
    topic: usize,
}

impl Commits {
    /// Commits what is due and waits for the response. Returns `Ok(false)` if nothing was due.
    pub(crate) fn commit_next(
        &self,
        client: &BaseConsumer<impl ConsumerContext>,
        topics: &Topics,
        starts: &Starts,
        buffer: &DeliveryBuffer,
        health: &SourceHealth,
    ) -> Result<bool, KafkaError> {
        // Marked in flight first, so that a flush that finds nothing uncommitted still waits for this commit.
        let last = {
            let mut state = self.0.lock();
            (state.since, state.advances_offset) = (Some(Instant::now()), true);
            state.topic
        };
        let due = buffer.due(|due| choose(due, last));
        let result = due.first().map(|first| {
            let mut state = self.0.lock();
            state.advances_offset = due.iter().any(PendingCommit::advances_offset);
            state.topic = first.assignment.partition().topic;
            drop(state);
            commit(client, topics, starts, buffer, &due)
        });
        let mut state = self.0.lock();
        state.since = None;
        if let Some(result) = &result {
            state.failed = result.as_ref().err().map(reason);
        }
        drop(state);
        match result {
            // Any partition whose commit failed earlier is no longer assigned.
            None => {
                health.set_up(Aspect::Commit);
                Ok(false)
            }
            Some(Ok(())) => {
                health.set_up(Aspect::Commit);
                Ok(true)
            }
            Some(Err(error)) => {
                failed(&error, health);
                Err(error)
            }
        }
    }

    pub(crate) fn is_waiting(&self) -> bool {
        self.waiting_since().is_some()
    }

    /// Whether a commit that may advance an offset is in flight.
    pub(crate) fn is_advancing(&self) -> bool {
        let state = self.0.lock();
        state.since.is_some() && state.advances_offset
    }

    pub(crate) fn waiting_since(&self) -> Option<Instant> {
        self.0.lock().since
    }

    pub(crate) fn failed(&self) -> Option<String> {
        self.0.lock().failed.clone()
    }
}

/// Selects the partitions of the next commit.
///
/// The client reports success if the broker accepted *any* partition, and the coordinator may not know a newly added
/// one, so each partition's first commit goes alone. Later errors concern the group or a whole topic, so a commit
/// covers one topic, and the topics take turns so that none blocks another.
fn choose(due: Vec<Arc<Assignment>>, last: usize) -> Vec<Arc<Assignment>> {
    let topics = due.iter().map(|assignment| assignment.partition().topic);
    let Some(topic) = topics.min_by_key(|topic| (*topic <= last, *topic)) else { return Vec::new() };
    let mut chosen = due;
    chosen.retain(|assignment| assignment.partition().topic == topic);
    match chosen.iter().position(|assignment| assignment.commit_count() == 0) {
        Some(alone) => vec![chosen.swap_remove(alone)],
        None => chosen,
    }
}

fn commit(
    client: &BaseConsumer<impl ConsumerContext>,
    topics: &Topics,
    starts: &Starts,
    buffer: &DeliveryBuffer,
    all: &[PendingCommit],
) -> KafkaResult<()> {
    let mut positions = TopicPartitionList::with_capacity(all.len());
    for PendingCommit { assignment, position, reserved } in all {
        let partition = assignment.partition();
        let mut entry = positions.add_partition(topics.name(partition), partition.number);
        entry.set_offset(Offset::Offset(*position))?;
        let initial = starts.initial_partitions().filter(|_| partition.is_source());
        entry.set_metadata(reservation::with_initial_partitions(
            reservation::metadata(*position, *reserved),
            initial,
        ));
    }
    client.commit(&positions, CommitMode::Sync)?;
    for due in all {
        buffer.committed(due);
    }
    Ok(())
}

/// Reports a failed commit. Its positions stay settled and go into the next one.
fn failed(error: &KafkaError, health: &SourceHealth) {
    let reason = reason(error);
    // The outcome of the rebalance decides whether these partitions are still assigned.
    let changing = [Code::RebalanceInProgress, Code::IllegalGeneration, Code::UnknownMemberId];
    if error.rdkafka_error_code().is_some_and(|code| changing.contains(&code)) {
        return tracing::debug!(error = %reason, "offset commit rejected during a rebalance");
    }
    tracing::warn!(error = %reason, "failed to commit offsets; retrying");
    health.set_down(Aspect::Commit, format!("failed to commit offsets: {reason}"));
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::source::topics::Partition;

    fn assignments(partitions: &[(usize, i32)], times: usize) -> Vec<Arc<Assignment>> {
        let assignment = |&(topic, number): &_| {
            let assignment = Assignment::new(Partition { topic, number });
            (0..times).for_each(|_| assignment.set_committed(1));
            Arc::new(assignment)
        };
        partitions.iter().map(assignment).collect()
    }

    fn chosen(due: &[Arc<Assignment>], last: usize) -> Vec<(usize, i32)> {
        let chosen = choose(due.to_vec(), last);
        chosen
            .iter()
            .map(|assignment| (assignment.partition().topic, assignment.partition().number))
            .collect()
    }

    #[test]
    fn topics_are_committed_round_robin_and_first_commits_separately() {
        let due = assignments(&[(2, 0), (0, 0), (0, 1)], 1);
        assert_eq!(chosen(&due, 2), [(0, 0), (0, 1)]);
        assert_eq!(chosen(&due, 0), [(2, 0)]);
        assert_eq!(chosen(&due, 1), [(2, 0)]);
        let new = assignments(&[(0, 7)], 0);
        assert_eq!(chosen(&[&due[..], &new].concat(), 2), [(0, 7)]);
        assert_eq!(chosen(&[], 0), []);
    }
}
