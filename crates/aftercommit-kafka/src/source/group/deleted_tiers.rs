//! Partitions that went along with those of the group, and whose topic was deleted.
//!
//! A topic that is made again begins anew, and the client would go on at its old place in it. The group forgets that place with
//! the topic, a little later, and is asked for it when it gives partitions. So the member joins anew, as soon as it is forgotten.

use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use rdkafka::Offset;
use rdkafka::consumer::{BaseConsumer, Consumer as _};
use rdkafka::error::KafkaResult;

use crate::source::group::context::Context;
use crate::source::topics::{Partition, Topics};

/// A topic whose place is kept for longer was not deleted: a broker did not know it for a moment.
const FORGOTTEN_WITHIN: Duration = Duration::from_secs(10);

#[derive(Debug, Default)]
pub(crate) struct Vanished(Mutex<State>);

#[derive(Debug, Default)]
struct State {
    partitions: Vec<Partition>,
    since: Option<Instant>,
    is_forgotten: bool,
}

impl Vanished {
    /// Partitions with a place of the group's are not there any more.
    pub(crate) fn add(&self, partitions: Vec<Partition>) {
        let mut state = self.state();
        state.partitions.extend(partitions);
        state.since = Some(Instant::now());
    }

    /// Asks the broker whether their places are forgotten. Blocks, for a round trip.
    pub(crate) fn ask(
        &self,
        client: &BaseConsumer<Context>,
        topics: &Topics,
        within: Duration,
    ) -> KafkaResult<()> {
        let (partitions, since) = {
            let state = self.state();
            (state.partitions.clone(), state.since)
        };
        let Some(since) = since else { return Ok(()) };
        let places = client.committed_offsets(topics.list(&partitions), within)?;
        let is_kept = places.elements().iter().any(|place| matches!(place.offset(), Offset::Offset(_)));
        let mut state = self.state();
        if state.since == Some(since) && (!is_kept || since.elapsed() > FORGOTTEN_WITHIN) {
            *state = State { is_forgotten: true, ..State::default() };
        }
        Ok(())
    }

    /// Whether it is time to join anew. Said once.
    pub(crate) fn are_forgotten(&self) -> bool {
        std::mem::take(&mut self.state().is_forgotten)
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
