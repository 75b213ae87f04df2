//! Publishes records and waits for the broker's acknowledgement.

mod lane;
mod outcome;
mod producer;

use std::sync::Arc;

use aftercommit_core::{BrokerError, Destination, Outgoing, PublishError, Publisher, Receipt};
use async_trait::async_trait;
use tokio::time::Instant;

use crate::client::link::with_link;
use crate::config::Config;
use crate::message::{Prepared, prepare};
use crate::topology::is_retry_or_dead_letter;
pub(crate) use lane::check_properties;
use lane::{Batching, Lane};
use outcome::Failure;

/// Three producers, each created when it is first needed.
pub(crate) struct KafkaPublisher {
    config: Arc<Config>,
    /// Sends messages in shared batches.
    shared: Lane,
    /// Sends one message per batch. Brokers reject a whole batch for one bad record, or because its records are too
    /// large together.
    single: Lane,
    /// The last attempt for a retry or dead letter, whose original may have been compressed better than `single` does it.
    densest: Lane,
}

impl KafkaPublisher {
    pub(crate) async fn open(config: Arc<Config>) -> Result<Self, BrokerError> {
        with_link(&config, |link| link.metadata(None).map(drop)).await?;
        let shared = Lane::new(&config, Batching::Shared);
        let single = Lane::new(&config, Batching::Single);
        let densest = Lane::new(&config, Batching::Densest);
        Ok(Self { config, shared, single, densest })
    }

    fn check_prepared(&self, destination: &Destination, prepared: &Prepared) -> Result<(), PublishError> {
        let (found, max) = (prepared.len(), self.config.max_message_size);
        // The source topic accepted the original, and a copy that is not sent blocks its partition: only the broker may refuse it.
        if found <= max || is_retry_or_dead_letter(&prepared.topic) {
            return Ok(());
        }
        let reason =
            format!("key, headers and body are {found} bytes; the maximum is {max} (max_message_size)");
        Err(PublishError::TooLarge { destination: destination.clone(), reason })
    }
}

#[async_trait]
impl Publisher for KafkaPublisher {
    async fn publish(&self, message: Outgoing) -> Result<Receipt, PublishError> {
        let deadline = Instant::now() + self.config.publish_deadline;
        let prepared = match prepare(&message) {
            Ok(prepared) => prepared,
            Err(unsendable) => {
                let (destination, reason) = (message.destination, unsendable.to_string());
                return Err(PublishError::Refused { destination, reason, later: false });
            }
        };
        let destination = message.destination;
        self.check_prepared(&destination, &prepared)?;
        let is_copy = is_retry_or_dead_letter(&prepared.topic);
        let fits = prepared.len() <= self.config.max_message_size;
        let first = if fits { &self.shared } else { &self.single };
        let mut result = first.send(&prepared, deadline).await;
        if fits && result.as_ref().is_err_and(Failure::is_batch_error) {
            result = self.single.send(&prepared, deadline).await;
        }
        if is_copy && result.as_ref().is_err_and(Failure::is_too_large) {
            result = self.densest.send(&prepared, deadline).await;
        }
        match result {
            Ok(sent) => Ok(Receipt::new(destination, Some(format!("{}/{}", sent.partition, sent.offset)))),
            Err(failure) => Err(failure.into_error(destination)),
        }
    }

    async fn check_size(&self, message: &Outgoing) -> Result<(), PublishError> {
        prepare(message).map_or(Ok(()), |prepared| self.check_prepared(&message.destination, &prepared))
    }

    fn max_message_size(&self) -> Option<usize> {
        Some(self.config.max_message_size)
    }
}
