//! Stops a partition at a record batch that cannot be decoded.
//!
//! librdkafka reports such a batch and continues behind it, so the next commit would skip its records. The partition is paused
//! instead and fetched again periodically: the damage may be in transit, or on one replica only.

use std::time::{Duration, Instant};

use rdkafka::Offset;
use rdkafka::consumer::{BaseConsumer, Consumer as _, ConsumerContext};
use rdkafka::error::{KafkaError, KafkaResult, RDKafkaErrorCode as Code};

use crate::error::reason;
use crate::source::topics::{Partition, Topics};

const BACKOFF: Duration = Duration::from_secs(3);

/// A seek is local to the client: it waits for the client's main thread only.
pub(super) const SEEK_TIMEOUT: Duration = Duration::from_secs(1);

/// Whether the client failed to decode a batch: a CRC mismatch, failed decompression, or an unknown format.
pub(crate) fn is_corrupt(error: &KafkaError) -> bool {
    let codes = [Code::BadMessage, Code::BadCompression, Code::NotImplemented, Code::CriticalSystemResource];
    error.rdkafka_error_code().is_some_and(|code| codes.contains(&code))
}

/// A batch that the partition has not been read past.
#[derive(Debug)]
pub(super) struct Corrupt {
    reason: String,
    /// `None` while the batch is being fetched again.
    stopped: Option<Instant>,
}

impl Corrupt {
    pub(super) fn new(error: &KafkaError) -> Self {
        Self { reason: reason(error), stopped: Some(Instant::now()) }
    }

    /// Whether the partition's queue may hold records behind the batch, and must not be read.
    pub(super) const fn is_stopped(&self) -> bool {
        self.stopped.is_some()
    }

    /// Fetches again from `next`, or from the log start, once the backoff has elapsed. The partition stays stopped on an error.
    pub(super) fn retry(
        &mut self,
        client: &BaseConsumer<impl ConsumerContext>,
        topics: &Topics,
        partition: Partition,
        next: Option<i64>,
    ) -> KafkaResult<()> {
        if self.stopped.is_some_and(|since| since.elapsed() >= BACKOFF) {
            let offset = next.map_or(Offset::Beginning, Offset::Offset);
            // Also discards what was fetched behind the batch.
            client.seek(topics.name(partition), partition.number, offset, SEEK_TIMEOUT)?;
            client.resume(&topics.list(&[partition]))?;
            self.stopped = None;
        }
        Ok(())
    }

    pub(super) fn describe(&self, next: Option<i64>) -> String {
        let at = next.map_or_else(|| "the start of the log".to_owned(), |next| format!("offset {next}"));
        format!(
            "the record batch at {at} is corrupt ({}); move the leadership to an intact replica, or stop the \
             group and skip the batch with kafka-consumer-groups.sh --reset-offsets",
            self.reason
        )
    }
}
