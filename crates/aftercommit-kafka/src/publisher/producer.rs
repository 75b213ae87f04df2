//! A client of the library that sends, and how it ends.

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
    /// Blocks for some milliseconds: it starts threads.
    pub(super) fn open(config: &ClientConfig) -> KafkaResult<Self> {
        let events = ClientEvents::default();
        let client = config.create_with_context(events.clone())?;
        Ok(Self { client: Some(client), events })
    }

    /// Hands a record over to the client. An error: it was not taken, and is not sent.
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

    /// Looks for a topic, so that the client knows what became of it. Blocks.
    pub(super) fn refresh_metadata(&self, topic: &str, timeout: Duration) {
        if let Some(client) = &self.client
            && let Err(error) = client.client().fetch_metadata(Some(topic), timeout)
        {
            debug!(%error, topic, "could not look for the topic");
        }
    }

    /// Why this client sends nothing any more, if it does not.
    pub(super) fn fatal(&self) -> Option<String> {
        let fatal = self.client.as_ref()?.client().fatal_error();
        fatal.map(|(code, reason)| format!("{}: {reason}", crate::error::code_text(code)))
    }
}

impl Drop for Producer {
    /// On a thread of its own: it waits for the client's threads, half a second and more.
    fn drop(&mut self) {
        if let Some(client) = self.client.take() {
            let ending = std::thread::Builder::new().name("kafka producer ends".to_owned());
            // Where there can be no thread, the closure is dropped here, and the client with it.
            drop(ending.spawn(move || drop(client)));
        }
    }
}
