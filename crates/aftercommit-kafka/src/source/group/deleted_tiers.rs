//! Recovers from the deletion of a retry tier's topic.
//!
//! A recreated topic restarts at offset 0, but the client would continue at its old position. The group drops its
//! offsets shortly after the deletion, and the client reloads them on assignment, so the member rejoins once they are
//! gone.

use std::time::{Duration, Instant};

use parking_lot::Mutex;
use rdkafka::Offset;
use rdkafka::consumer::{BaseConsumer, Consumer as _, ConsumerContext};
use rdkafka::error::KafkaResult;

use crate::source::topics::{Partition, Topics};

/// If the offsets outlive this, the topic was not deleted: a broker was briefly unaware of it.
const REMOVAL_TIMEOUT: Duration = Duration::from_secs(10);

#[derive(Debug, Default)]
pub(crate) struct DeletedTiers(Mutex<State>);

#[derive(Debug, Default)]
struct State {
    partitions: Vec<Partition>,
    since: Option<Instant>,
    must_rejoin: bool,
}

impl DeletedTiers {
    /// Records missing partitions in which the group has a position.
    pub(crate) fn add(&self, partitions: Vec<Partition>) {
        let mut state = self.0.lock();
        state.partitions.extend(partitions);
        state.since = Some(Instant::now());
    }

    /// Checks whether the broker has dropped their offsets. Blocks for one round trip.
    pub(crate) fn check_offsets(
        &self,
        client: &BaseConsumer<impl ConsumerContext>,
        topics: &Topics,
        timeout: Duration,
    ) -> KafkaResult<()> {
        let (partitions, since) = {
            let state = self.0.lock();
            (state.partitions.clone(), state.since)
        };
        let Some(since) = since else { return Ok(()) };
        let offsets = client.committed_offsets(topics.list(&partitions), timeout)?;
        let is_kept = offsets.elements().iter().any(|entry| matches!(entry.offset(), Offset::Offset(_)));
        let mut state = self.0.lock();
        if state.since == Some(since) && (!is_kept || since.elapsed() > REMOVAL_TIMEOUT) {
            *state = State { must_rejoin: true, ..State::default() };
        }
        Ok(())
    }

    /// Returns `true` once when it is time to rejoin.
    pub(crate) fn take_rejoin(&self) -> bool {
        std::mem::take(&mut self.0.lock().must_rejoin)
    }
}
