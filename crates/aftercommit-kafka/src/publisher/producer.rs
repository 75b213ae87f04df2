//! Wraps one librdkafka producer.

use std::time::Duration;

use rdkafka::config::ClientConfig;
use rdkafka::error::{KafkaError, KafkaResult};
use rdkafka::producer::future_producer::DeliveryFuture;
use rdkafka::producer::{FutureProducer, FutureRecord, Producer as _};
use tracing::debug;

use crate::client::context::ClientEvents;
use crate::message::Prepared;

pub(super) struct Producer {
    /// `None` only while it is dropped.
    client: Option<FutureProducer<ClientEvents>>,
    pub(super) events: ClientEvents,
}

impl Producer {
    /// Blocks for a few milliseconds while the client starts its threads.
    pub(super) fn open(config: &ClientConfig, events: ClientEvents) -> KafkaResult<Self> {
        let client = config.create_with_context(events.clone())?;
        Ok(Self { client: Some(client), events })
    }

    /// Queues a record. After an error it is certain not to be sent.
    pub(super) fn enqueue(&self, record: &Prepared) -> Result<DeliveryFuture, KafkaError> {
        let client = self.client.as_ref().ok_or(KafkaError::Canceled)?;
        let outgoing = FutureRecord::<[u8], [u8]> {
            topic: &record.topic,
            partition: record.partition,
            payload: record.body.as_deref(),
            key: record.key.as_deref(),
            timestamp: None,
            headers: Some(record.headers()),
        };
        client.send_result(outgoing).map_err(|(error, _)| error)
    }

    /// Refreshes the client's cached metadata for a topic. Blocks.
    pub(super) fn refresh_metadata(&self, topic: &str, timeout: Duration) {
        if let Some(client) = &self.client
            && let Err(error) = client.client().fetch_metadata(Some(topic), timeout)
        {
            debug!(%error, topic, "failed to refresh the topic's metadata");
        }
    }

    /// The fatal error that stopped this client, if any.
    pub(super) fn fatal(&self) -> Option<String> {
        let fatal = self.client.as_ref()?.client().fatal_error();
        fatal.map(|(code, reason)| format!("{}: {reason}", crate::error::code_text(code)))
    }
}

impl Drop for Producer {
    /// On a separate thread, because joining the client's threads takes half a second or more.
    fn drop(&mut self) {
        crate::client::drop_in_background("kafka producer close", self.client.take());
    }
}
