//! Publishes one row per matching queue, and returns after the disk sync.

use std::sync::Arc;
use std::time::Duration;

use aftercommit_core::{Destination, Outgoing, PublishError, Publisher, Receipt};
use async_trait::async_trait;

use crate::client::File;
use crate::client::table::{Publish, Routed};
use crate::config::Config;
use crate::error::publish_error;
use crate::message::{Envelope, TooDeep};

pub(crate) struct QueuePublisher {
    file: Arc<File>,
    deadline: Duration,
    max_message_size: usize,
}

impl QueuePublisher {
    pub(crate) fn new(file: Arc<File>, config: &Config) -> Self {
        Self { file, deadline: config.publish_deadline, max_message_size: config.max_message_size }
    }

    fn envelope(&self, destination: &Destination, outgoing: Outgoing) -> Result<Envelope, PublishError> {
        let destination = || destination.clone();
        let envelope = Envelope::new(outgoing.message).map_err(|TooDeep| PublishError::Refused {
            destination: destination(),
            reason: "the headers are nested too deeply".to_owned(),
            later: false,
        })?;
        let (size, max) = (envelope.size(), self.max_message_size);
        if size > max {
            let reason = format!(
                "the message is {size} bytes including headers; the maximum is {max} (max_message_size)"
            );
            return Err(PublishError::TooLarge { destination: destination(), reason });
        }
        Ok(envelope)
    }
}

#[async_trait]
impl Publisher for QueuePublisher {
    async fn publish(&self, message: Outgoing) -> Result<Receipt, PublishError> {
        let destination = message.destination.clone();
        let envelope = self.envelope(&destination, message)?;
        let exchange = destination.name.clone();
        let write =
            self.file.write(Publish { exchange, routing_key: destination.routing_key.clone(), envelope });
        match tokio::time::timeout(self.deadline, write).await {
            Ok(Ok(Routed::Stored(position))) => Ok(Receipt::new(destination, Some(position.to_string()))),
            Ok(Ok(Routed::NoRoute)) => Err(PublishError::Unroutable { destination }),
            Ok(Ok(Routed::NoExchange)) => {
                let reason =
                    "the exchange does not exist; declare a subscription that binds to it".to_owned();
                Err(PublishError::Refused { destination, reason, later: true })
            }
            Ok(Err(error)) => Err(publish_error(destination, error)),
            Err(_) => {
                let path = self.file.path().display();
                let reason = format!(
                    "the queue file {path} was not written within {:?}: another process may hold its write lock",
                    self.deadline
                );
                Err(PublishError::Unknown { destination, reason, source: None })
            }
        }
    }

    async fn check_size(&self, message: &Outgoing) -> Result<(), PublishError> {
        match self.envelope(&message.destination, message.clone()) {
            Err(error @ PublishError::TooLarge { .. }) => Err(error),
            _ => Ok(()),
        }
    }
}
