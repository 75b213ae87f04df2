//! The messages that one poll of an orderly group took from one queue.
//!
//! The broker blocks the queue until all of them are acknowledged. Otherwise it redelivers the queue from the first that is not,
//! including the later ones that are.

use std::collections::HashMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use tokio::time::Instant;

use crate::client::MAX_BATCH;
use crate::config::MIN_INVISIBLE_TIME;

/// The size of an orderly poll. Each queue has an equal share of the prefetch, so that blocked queues leave room for the others.
pub(super) fn poll_size(prefetch: usize, queues: usize) -> usize {
    (prefetch / queues.max(1)).clamp(1, MAX_BATCH)
}

/// One bit for each message.
#[derive(Debug)]
struct Batch {
    unacknowledged: AtomicU64,
    lost: AtomicU64,
}

/// A message's place in its batch.
#[derive(Clone, Debug)]
pub(super) struct Place {
    batch: Arc<Batch>,
    bit: u64,
    /// Whether the message may be a redelivery although the broker counts none. In local mode it reports the lowest count of the
    /// batch, which may end with new messages.
    pub(super) may_be_redelivery: bool,
}

impl Place {
    /// Records that the broker will redeliver this message.
    pub(super) fn lose(&self) {
        self.batch.lost.fetch_or(self.bit, Ordering::Relaxed);
    }

    /// Whether an earlier message is lost. Handling this one would overtake it.
    pub(super) fn is_behind_lost(&self) -> bool {
        self.batch.lost.load(Ordering::Relaxed) & (self.bit - 1) != 0
    }

    /// Whether an earlier message is unacknowledged, and could still cause the redelivery of this one.
    pub(super) fn is_behind_unacknowledged(&self) -> bool {
        self.batch.unacknowledged.load(Ordering::Relaxed) & (self.bit - 1) != 0
    }

    /// Records the acknowledgement, and returns whether it has unblocked the queue.
    pub(super) fn acknowledge(&self) -> bool {
        self.batch.unacknowledged.fetch_and(!self.bit, Ordering::Relaxed) == self.bit
    }
}

/// Divides a feed's polls into batches.
#[derive(Debug, Default)]
pub(super) struct Batches {
    /// When the poll was sent that last returned each queue's messages. Their invisible time began after that, but before the
    /// response arrived.
    polled_at: HashMap<i32, Instant>,
}

impl Batches {
    /// Returns the place of each message of a poll, given their queues and when the poll was sent.
    pub(super) fn places(&mut self, queues: &[i32], sent_at: Instant) -> Vec<Place> {
        let now = Instant::now();
        let mut places = Vec::with_capacity(queues.len());
        // A poll lists each queue's messages together and in order.
        for messages in
            queues.chunk_by(|a, b| a == b).flat_map(|messages| messages.chunks(u64::BITS as usize))
        {
            let previous = self.polled_at.insert(messages[0], sent_at);
            // A consumer that crashed since then would still be blocking the queue.
            let is_recent = previous.is_some_and(|at| now - at < MIN_INVISIBLE_TIME);
            let may_be_redelivery = messages.len() > 1 && !is_recent;
            let bits = (0..messages.len()).map(|index| 1 << index);
            let batch = Arc::new(Batch { unacknowledged: bits.clone().sum::<u64>().into(), lost: 0.into() });
            places.extend(bits.map(|bit| Place { batch: Arc::clone(&batch), bit, may_be_redelivery }));
        }
        places
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn all_queues_together_stay_within_the_prefetch() {
        assert_eq!([4, 1, 64, 1000].map(|queues| poll_size(100, queues)), [25, MAX_BATCH, 1, 1]);
    }

    #[tokio::test]
    async fn message_depends_on_the_earlier_ones_of_its_queue() {
        let places = Batches::default().places(&[0, 0, 0, 1], Instant::now());
        places[1].lose();
        assert_eq!(Vec::from_iter(places.iter().map(Place::is_behind_lost)), [false, false, true, false]);
        assert_eq!([2, 0].map(|index| places[index].acknowledge()), [false, false]);
        assert_eq!([1, 2].map(|index| places[index].is_behind_unacknowledged()), [false, true]);
        assert!(places[1].acknowledge());
    }

    #[tokio::test(start_paused = true)]
    async fn batch_may_hide_a_redelivery_only_after_an_invisible_time() {
        let mut batches = Batches::default();
        let mut poll = |queues: &[i32]| {
            Vec::from_iter(batches.places(queues, Instant::now()).iter().map(|it| it.may_be_redelivery))
        };
        assert_eq!(poll(&[0, 0, 1]), [true, true, false]);
        assert_eq!(poll(&[0, 0]), [false, false]);
        tokio::time::advance(MIN_INVISIBLE_TIME).await;
        assert_eq!(poll(&[0, 0]), [true, true]);
    }

    #[tokio::test(start_paused = true)]
    async fn slow_response_counts_towards_the_invisible_time() {
        let (mut batches, sent_at) = (Batches::default(), Instant::now());
        let latency = MIN_INVISIBLE_TIME / 10;
        tokio::time::advance(latency).await;
        batches.places(&[0, 0], sent_at);
        tokio::time::sleep_until(sent_at + MIN_INVISIBLE_TIME).await;
        assert!(batches.places(&[0, 0], Instant::now())[0].may_be_redelivery);
    }
}
