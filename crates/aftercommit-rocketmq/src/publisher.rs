//! Confirmed publishing.

mod turns;

use std::collections::HashMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use aftercommit_core::driver::dead_letter::ordering_key;
use aftercommit_core::{Destination, Message, Outgoing, PublishError, Publisher, Receipt};
use async_trait::async_trait;
use bytes::Bytes;
use futures_util::future::OptionFuture;
use md5::{Digest as _, Md5};
use parking_lot::Mutex;
use tokio::time::{Instant, timeout};

use crate::client::proto::{code, message_type};
use crate::client::{Client, Route};
use crate::error::ClientError;
use crate::message::{MAX_BODY, Unsendable, check_body_size, outgoing};
use crate::name::resource_name;
use crate::topology::{create_topic_command, is_own_topic};
use turns::Turns;

const ROUTE_LIFETIME: Duration = Duration::from_secs(30);

#[derive(Debug)]
pub(crate) struct RocketMqPublisher {
    client: Arc<Client>,
    routes: Mutex<HashMap<String, (Instant, Arc<Route>)>>,
    turns: Turns,
    next_broker: AtomicUsize,
}

impl RocketMqPublisher {
    pub(crate) fn new(client: Arc<Client>) -> Self {
        Self { client, routes: Mutex::default(), turns: Turns::default(), next_broker: AtomicUsize::new(0) }
    }

    async fn route(&self, topic: &str) -> Result<Arc<Route>, ClientError> {
        if let Some((_, route)) =
            self.routes.lock().get(topic).filter(|(at, _)| at.elapsed() < ROUTE_LIFETIME)
        {
            return Ok(Arc::clone(route));
        }
        let route = Arc::new(self.client.route(topic).await?);
        let mut routes = self.routes.lock();
        routes.retain(|_, (at, _)| at.elapsed() < ROUTE_LIFETIME);
        routes.insert(topic.to_owned(), (Instant::now(), Arc::clone(&route)));
        Ok(route)
    }

    async fn send(
        &self,
        topic: &str,
        Outgoing { destination, message, .. }: &Outgoing,
    ) -> Result<Receipt, PublishError> {
        let failed = |error| self.classify(topic, destination.clone(), error);
        let _turn = OptionFuture::from(message.key.as_ref().map(|key| self.turns.wait(topic, key))).await;
        let route = self.route(topic).await.map_err(failed)?;
        let wire =
            outgoing(topic, &destination.routing_key, &route, message).map_err(|error| match error {
                Unsendable::Invalid(reason) => refused(destination, reason, false),
                Unsendable::TooLarge(reason) => {
                    PublishError::TooLarge { destination: destination.clone(), reason }
                }
            })?;
        // A proxy in local mode stores messages in its own broker, so a key must always go to the same one.
        let choice = match placement_key(topic, route.accepts(message_type::FIFO), message) {
            Some(key) => usize::from(Md5::digest(key)[0]),
            None => self.next_broker.fetch_add(1, Ordering::Relaxed),
        };
        let writable: Vec<_> = route.brokers.iter().filter(|broker| broker.is_writable).collect();
        let Some(broker) = choice.checked_rem(writable.len()).map(|at| writable[at]) else {
            let reason = "the topic has no writable queue; check its permission and its master brokers";
            return Err(refused(destination, reason.to_owned(), true));
        };
        let id = self.client.send(broker, wire).await.map_err(failed)?;
        Ok(Receipt::new(destination.clone(), Some(id)))
    }

    fn classify(&self, topic: &str, destination: Destination, error: ClientError) -> PublishError {
        let reason = error.to_string();
        match error.code() {
            Some(code::TOPIC_NOT_FOUND) => {
                let command =
                    create_topic_command(&self.client.config, topic, "FIFO", self.client.config.queues);
                refused(&destination, format!("the topic does not exist; create it with: {command}"), true)
            }
            Some(
                code::PAYLOAD_TOO_LARGE | code::MESSAGE_BODY_TOO_LARGE | code::MESSAGE_PROPERTIES_TOO_LARGE,
            ) => PublishError::TooLarge { destination, reason },
            // These include a failed flush or replication, after which the message is stored.
            None | Some(code::REQUEST_TIMEOUT | ..code::BAD_REQUEST | code::INTERNAL_ERROR..) => {
                PublishError::Unknown { destination, reason, source: Some(Box::new(error)) }
            }
            // The route accepted this type, so the topic has just been changed or deleted.
            Some(code::MESSAGE_PROPERTY_CONFLICT_WITH_TYPE | code::UNAUTHORIZED..) => {
                refused(&destination, reason, true)
            }
            Some(_) => refused(&destination, reason, false),
        }
    }
}

/// The key whose messages must share a broker. Replays and dead letters keep the order of the consumer's key.
fn placement_key(topic: &str, is_fifo: bool, message: &Message) -> Option<Bytes> {
    if is_own_topic(topic) { ordering_key::of(message) } else { message.key.clone().filter(|_| is_fifo) }
}

fn refused(destination: &Destination, reason: String, later: bool) -> PublishError {
    PublishError::Refused { destination: destination.clone(), reason, later }
}

#[async_trait]
impl Publisher for RocketMqPublisher {
    async fn publish(&self, outgoing: Outgoing) -> Result<Receipt, PublishError> {
        let destination = &outgoing.destination;
        let topic = resource_name("the topic name", &destination.name)
            .map_err(|error| refused(destination, error.to_string(), false))?;
        let deadline = self.client.config.publish_deadline;
        let result = timeout(deadline, self.send(&topic, &outgoing)).await.unwrap_or_else(|_| {
            self.client.reconnect();
            let reason = format!("timed out after {deadline:?}");
            Err(PublishError::Unknown { destination: destination.clone(), reason, source: None })
        });
        if result.as_ref().is_err_and(PublishError::is_retryable) {
            self.routes.lock().remove(&topic);
        }
        result
    }

    async fn check_size(&self, message: &Outgoing) -> Result<(), PublishError> {
        check_body_size(&message.message)
            .map_err(|reason| PublishError::TooLarge { destination: message.destination.clone(), reason })
    }

    fn max_message_size(&self) -> Option<usize> {
        Some(MAX_BODY)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn recorded_ordering_key_places_only_replays_and_dead_letters() {
        let mut message = Message::new("").with_key("own");
        assert_eq!(placement_key("orders--billing--retry", false, &message).unwrap(), "own");
        ordering_key::record(&mut message.headers, b"derived");
        for topic in ["orders--billing--retry", "orders--billing--dead"] {
            assert_eq!(placement_key(topic, false, &message).unwrap(), "derived");
        }
        assert_eq!(placement_key("orders", true, &message).unwrap(), "own");
        assert_eq!(placement_key("orders", false, &message), None);
    }
}
