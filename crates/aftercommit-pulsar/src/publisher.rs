//! Publishes messages and waits for the broker's receipts.

mod lane;
mod outcome;
mod partition;
mod resend_guard;
mod retention;
mod routes;
mod session;
mod subscribers;

use std::collections::HashMap;
use std::sync::Arc;

use aftercommit_core::{BrokerError, Destination, Outgoing, PublishError, Publisher, Receipt};
use async_trait::async_trait;
use parking_lot::Mutex;
use tokio::time::Instant;

use crate::client;
use crate::config::Config;
use crate::message::{Prepared, Provenance, prepare};
use crate::topic::Topic;
use lane::Lane;
use outcome::Failure;
use partition::Partitioner;
use routes::Routes;
pub(crate) use subscribers::RequiredSubscriptions;

/// Bytes reserved for what brokers and bookies add to a message. A bookie with its default frame limit of 5 MiB rejects
/// an entry that the broker has accepted. The broker then retries forever, and the topic accepts no more messages.
const BROKER_OVERHEAD: usize = 1024;

/// Keeps one lane per topic or partition. Lanes start on first use and stop when idle.
pub(crate) struct PulsarPublisher {
    config: Arc<Config>,
    routes: Routes,
    required: Arc<RequiredSubscriptions>,
    partitioner: Partitioner,
    lanes: Mutex<HashMap<Topic, Lane>>,
}

impl PulsarPublisher {
    pub(crate) async fn open(
        config: Arc<Config>,
        required: Arc<RequiredSubscriptions>,
    ) -> Result<Self, BrokerError> {
        drop(client::open(&config, pulsar::TokioExecutor, client::NEVER).await?);
        let routes = Routes::new(Arc::clone(&config));
        Ok(Self { config, routes, required, partitioner: Partitioner::default(), lanes: Mutex::default() })
    }

    /// For a retry or dead-letter topic, `Ok` also means that the consumer's subscription has the message.
    async fn send_verified(
        &self,
        to: &Destination,
        prepared: Prepared,
        deadline: Instant,
    ) -> Result<Option<String>, Failure> {
        let Some(subscription) = self.required.get(to) else { return self.send(prepared, deadline).await };
        subscription.verify_before_publish(&self.config, deadline).await?;
        let position = match self.send(prepared, deadline).await {
            Err(Failure::Unroutable | Failure::HiddenRetention) => {
                return Err(Failure::missing_subscription());
            }
            sent => sent?,
        };
        subscription.verify(&self.config, deadline).await?;
        Ok(position)
    }

    async fn send(&self, prepared: Prepared, deadline: Instant) -> Result<Option<String>, Failure> {
        let target = self.routes.target(&prepared.topic, deadline).await?;
        check_topic_limit(&prepared, target.max_message_size)?;
        let Prepared { topic, partition, message } = prepared;
        let number = match partition {
            None => self.partitioner.choose(message.partition_key.as_deref(), target.partitions),
            // A non-partitioned topic counts as partition 0.
            Some(0) if target.partitions == 0 => None,
            Some(number) if number < target.partitions => Some(number),
            Some(_) => {
                return Err(Failure::Missing(
                    "the routing key names a partition that the topic does not have",
                ));
            }
        };
        let parent = topic;
        let topic = number.map_or_else(|| parent.clone(), |number| parent.partition(number));
        let mut message = message;
        loop {
            message = match self.lane(&topic).send(message, deadline).await {
                Ok(response) => {
                    if matches!(response, Err(Failure::Rejected(_) | Failure::Missing(_))) {
                        // The cached limits or partitions may be stale.
                        self.routes.invalidate(&parent);
                    }
                    return response.map(|id| outcome::position(id, number));
                }
                // The lane has just stopped because it was idle. Start a new one.
                Err(unsent) => unsent,
            };
        }
    }

    fn lane(&self, topic: &Topic) -> Lane {
        let mut lanes = self.lanes.lock();
        if let Some(lane) = lanes.get(topic).filter(|lane| !lane.has_ended()) {
            return lane.clone();
        }
        lanes.retain(|_, lane| !lane.has_ended());
        let lane = Lane::start(Arc::clone(&self.config), topic.clone());
        lanes.insert(topic.clone(), lane.clone());
        lane
    }

    fn prepare_within_limit(
        &self,
        message: &Outgoing,
        provenance: Provenance,
    ) -> Result<Prepared, PublishError> {
        let destination = message.destination.clone();
        let mut prepared = match prepare(message, &self.config) {
            Ok(prepared) => prepared,
            Err(unsendable) => return Err(refused(destination, unsendable.to_string())),
        };
        provenance.write(&message.message.native, &mut prepared.message.properties);
        let (found, max) = (prepared.len(), self.config.max_message_size.saturating_sub(BROKER_OVERHEAD));
        if found > max {
            let reason = format!(
                "key, properties and body have {found} bytes; the maximum is {max}, and the client library cannot publish \
                 chunks: raise max_message_size together with the limits of the brokers and bookies"
            );
            return Err(PublishError::TooLarge { destination, reason });
        }
        Ok(prepared)
    }

    async fn publish_with(
        &self,
        message: &Outgoing,
        provenance: Provenance,
        deadline: Instant,
    ) -> Result<Receipt, PublishError> {
        let prepared = self.prepare_within_limit(message, provenance)?;
        let destination = message.destination.clone();
        match self.send_verified(&destination, prepared, deadline).await {
            Ok(position) => Ok(Receipt::new(destination, position)),
            Err(failure) => Err(failure.into_error(destination)),
        }
    }
}

#[async_trait]
impl Publisher for PulsarPublisher {
    async fn publish(&self, message: Outgoing) -> Result<Receipt, PublishError> {
        let deadline = Instant::now() + self.config.publish_deadline;
        // Only retry and dead-letter topics have a required subscription.
        if self.required.get(&message.destination).is_none() {
            return self.publish_with(&message, Provenance::None, deadline).await;
        }
        match self.publish_with(&message, Provenance::Full, deadline).await {
            Err(PublishError::TooLarge { .. }) => {
                self.publish_with(&message, Provenance::Schema, deadline).await
            }
            outcome => outcome,
        }
    }

    async fn check_size(&self, message: &Outgoing) -> Result<(), PublishError> {
        let is_copy = self.required.get(&message.destination).is_some();
        let smallest = if is_copy { Provenance::Schema } else { Provenance::None };
        let prepared = match self.prepare_within_limit(message, smallest) {
            Ok(prepared) => prepared,
            Err(error @ PublishError::TooLarge { .. }) => return Err(error),
            Err(_) => return Ok(()),
        };
        // A failed lookup is for `publish` to report.
        let target = self.routes.target(&prepared.topic, Instant::now() + self.config.publish_deadline).await;
        check_topic_limit(&prepared, target.ok().and_then(|target| target.max_message_size))
            .map_err(|failure| failure.into_error(message.destination.clone()))
    }

    fn max_message_size(&self) -> Option<usize> {
        Some(self.config.max_message_size)
    }
}

fn check_topic_limit(prepared: &Prepared, max: Option<usize>) -> Result<(), Failure> {
    let (found, max) = (prepared.len(), max.unwrap_or(usize::MAX));
    if found > max {
        let reason = format!("key, properties and body have {found} bytes; the topic's maximum is {max}");
        return Err(Failure::TooLarge(reason));
    }
    Ok(())
}

const fn refused(destination: Destination, reason: String) -> PublishError {
    PublishError::Refused { destination, reason, later: false }
}
