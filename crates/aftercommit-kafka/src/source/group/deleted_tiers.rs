//! Partitions that went along with those of the group, and whose topic was deleted.
//!
//! A topic that is made again begins anew, and the client would go on at its old place in it. The group forgets that place with
//! the topic, a little later, and is asked for it when it gives partitions. So the member joins anew, as soon as it is forgotten.

use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use rdkafka::Offset;
use rdkafka::consumer::{BaseConsumer, Consumer as _, ConsumerContext};
use rdkafka::error::KafkaResult;

use crate::source::topics::{Partition, Topics};

/// A topic whose place is kept for longer was not deleted: a broker did not know it for a moment.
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
    /// Partitions with a place of the group's are not there any more.
    pub(crate) fn add(&self, partitions: Vec<Partition>) {
        let mut state = self.state();
        state.partitions.extend(partitions);
        state.since = Some(Instant::now());
    }

    /// Asks the broker whether their places are forgotten. Blocks, for a round trip.
    pub(crate) fn check_offsets(
        &self,
        client: &BaseConsumer<impl ConsumerContext>,
        topics: &Topics,
        timeout: Duration,
    ) -> KafkaResult<()> {
        let (partitions, since) = {
            let state = self.state();
            (state.partitions.clone(), state.since)
        };
        let Some(since) = since else { return Ok(()) };
        let offsets = client.committed_offsets(topics.list(&partitions), timeout)?;
        let is_kept = offsets.elements().iter().any(|entry| matches!(entry.offset(), Offset::Offset(_)));
        let mut state = self.state();
        if state.since == Some(since) && (!is_kept || since.elapsed() > REMOVAL_TIMEOUT) {
            *state = State { must_rejoin: true, ..State::default() };
        }
        Ok(())
    }

    /// Whether it is time to join anew. Said once.
    pub(crate) fn take_rejoin(&self) -> bool {
        std::mem::take(&mut self.state().must_rejoin)
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
