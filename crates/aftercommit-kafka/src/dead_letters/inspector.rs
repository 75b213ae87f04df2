//! A client that inspects a dead-letter topic without joining its group or committing. Every call blocks, for a bounded time.

use std::ops::Range;
use std::time::{Duration, Instant};

use aftercommit_core::BrokerError;
use rdkafka::consumer::{BaseConsumer, Consumer as _};
use rdkafka::error::{KafkaError, KafkaResult};
use rdkafka::{Message as _, Offset, TopicPartitionList};

use crate::client::base;
use crate::client::context::ClientEvents;
use crate::client::coordinator::committed_offsets;
use crate::config::Config;
use crate::error::{Kind, broker_error, code, config_error, kind};

#[derive(Clone, Copy)]
pub(super) enum Isolation {
    /// A partition ends at its first open transaction.
    Committed,
    /// A partition ends at its high watermark.
    Uncommitted,
}

/// The result of reading from an offset.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Probe {
    /// The offset of the first record.
    Record(i64),
    /// Only transaction markers and aborted records follow.
    End,
    /// No response in time, as under a fetch quota.
    TimedOut,
}

pub(super) struct Inspector {
    /// `None` only while it is dropped.
    client: Option<BaseConsumer<ClientEvents>>,
    topic: String,
    address: String,
    timeout: Duration,
}

impl Inspector {
    pub(super) fn open(config: &Config, topic: &str, isolation: Isolation) -> Result<Self, BrokerError> {
        let isolation = match isolation {
            Isolation::Committed => "read_committed",
            Isolation::Uncommitted => "read_uncommitted",
        };
        let client: BaseConsumer<_> = base(config)
            .set("group.id", topic)
            .set("enable.auto.commit", "false")
            .set("auto.offset.reset", "earliest")
            .set("isolation.level", isolation)
            .set("enable.partition.eof", "true")
            // One batch at a time: a probe counts against the same quota as the reading.
            .set("max.partition.fetch.bytes", "1")
            .set("queued.min.messages", "1")
            .set("fetch.wait.max.ms", "10")
            .create_with_context(ClientEvents::new(config))
            .map_err(|error| config_error(&error))?;
        client.context().authenticate(|timeout| drop(client.poll(timeout)));
        let (topic, address) = (topic.to_owned(), config.bootstrap.clone());
        Ok(Self { client: Some(client), topic, address, timeout: config.request_timeout })
    }

    /// From the log start offset to the end of a partition.
    pub(super) fn stored(&self, partition: i32) -> Result<Range<i64>, BrokerError> {
        self.request("read the end offsets", |client| {
            client.fetch_watermarks(&self.topic, partition, self.timeout).map(|(start, end)| start..end)
        })
    }

    /// The group's committed offset, if it has one within `stored`: the source ignores any other and starts at the beginning.
    pub(super) fn committed(&self, partition: i32, stored: &Range<i64>) -> Result<Option<i64>, BrokerError> {
        self.request("read the committed offset", |client| {
            let mut list = TopicPartitionList::new();
            list.add_partition(&self.topic, partition);
            let list = committed_offsets(client, &list, self.timeout)?;
            let Some(entry) = list.find_partition(&self.topic, partition) else { return Ok(None) };
            entry.error()?;
            Ok(entry.offset().to_raw().filter(|offset| (stored.start..=stored.end).contains(offset)))
        })
    }

    pub(super) fn probe(&self, partition: i32, from: i64) -> Result<Probe, BrokerError> {
        self.request("read a dead letter", |client| {
            let mut list = TopicPartitionList::new();
            list.add_partition_offset(&self.topic, partition, Offset::Offset(from))?;
            client.assign(&list)?;
            let since = Instant::now();
            let probe = loop {
                let Some(left) = self.timeout.checked_sub(since.elapsed()) else { break Probe::TimedOut };
                match client.poll(left) {
                    Some(Ok(record)) => break Probe::Record(record.offset()),
                    Some(Err(KafkaError::PartitionEOF(_))) => break Probe::End,
                    Some(Err(error)) if code(&error).map(kind) != Some(Kind::Unreachable) => {
                        return Err(error);
                    }
                    // The client reconnects by itself.
                    Some(Err(_)) | None => {}
                }
            };
            client.unassign().map(|()| probe)
        })
    }

    fn request<T>(
        &self,
        action: &'static str,
        request: impl FnOnce(&BaseConsumer<ClientEvents>) -> KafkaResult<T>,
    ) -> Result<T, BrokerError> {
        let result = self.client.as_ref().ok_or(KafkaError::Canceled).and_then(request);
        result.map_err(|error| broker_error(&self.address, &format!("topic {}", self.topic), action, error))
    }
}

impl Drop for Inspector {
    /// On its own thread: closing a consumer blocks while the broker is unavailable.
    fn drop(&mut self) {
        crate::client::drop_in_background("kafka inspector close", self.client.take());
    }
}
