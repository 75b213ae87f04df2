//! The calls of a consumer: registering, receiving, acknowledging and changing the invisible time.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use futures_util::{StreamExt as _, stream};
use tokio::sync::Mutex;
use tonic::Streaming;

use super::connection::{Connection, Link};
use super::proto::{self, code};
use super::{BrokerRoute, Client, client_id, endpoints, handle};
use crate::config::Config;
use crate::error::ClientError;

/// How long an empty receive should wait. The proxy raises it to its own minimum, 5 s by default.
pub(crate) const LONG_POLL: Duration = Duration::from_secs(1);
/// The proxy's default maximum for the same wait.
const MAX_LONG_POLL: Duration = Duration::from_secs(20);
/// The most messages that the broker returns at once.
pub(crate) const MAX_BATCH: usize = 32;
const HEARTBEAT: Duration = Duration::from_secs(5);

/// A member of a consumer group that reads one topic from one broker.
#[derive(Debug)]
pub struct Member {
    config: Arc<Config>,
    connection: Arc<Connection>,
    id: String,
    pub(crate) broker: String,
    topic: String,
    group: String,
    tags: String,
}

/// A member's registration with one proxy, which receiving requires.
#[derive(Debug)]
pub struct Session {
    member: Arc<Member>,
    link: Arc<Link>,
    telemetry: Mutex<Streaming<proto::TelemetryCommand>>,
    /// Whether the group is orderly: a queue delivers nothing while one of its messages is unacknowledged.
    pub(crate) is_orderly: bool,
    /// The number of deliveries after which the proxy moves a message to `%DLQ%GROUP`.
    pub(crate) max_deliveries: i32,
}

impl Client {
    /// Creates a member without registering it.
    #[must_use]
    pub fn member(&self, broker: &BrokerRoute, topic: &str, group: &str, tags: &str) -> Arc<Member> {
        Arc::new(Member {
            config: Arc::clone(&self.config),
            connection: Arc::clone(&broker.connection),
            id: client_id(),
            broker: broker.name.clone(),
            topic: topic.to_owned(),
            group: group.to_owned(),
            tags: tags.to_owned(),
        })
    }
}

impl Member {
    fn filter(&self) -> Option<proto::FilterExpression> {
        Some(proto::FilterExpression { r#type: proto::FILTER_TYPE_TAG, expression: self.tags.clone() })
    }

    fn request(&self) -> proto::MemberRequest {
        proto::MemberRequest {
            group: proto::resource(&self.group),
            client_type: proto::CLIENT_TYPE_SIMPLE_CONSUMER,
        }
    }

    /// Registers with a proxy, which responds with the group's settings.
    ///
    /// # Errors
    /// Fails if access is denied or no proxy responds.
    ///
    /// # Cancel safety
    /// Cancel safe: a registration without heartbeats expires.
    pub async fn register(self: &Arc<Self>) -> Result<Session, ClientError> {
        let entry =
            proto::SubscriptionEntry { topic: proto::resource(&self.topic), expression: self.filter() };
        let subscription = proto::Subscription {
            group: proto::resource(&self.group),
            subscriptions: vec![entry],
            fifo: false,
        };
        let settings = proto::Settings {
            client_type: proto::CLIENT_TYPE_SIMPLE_CONSUMER,
            access_point: Some(endpoints(&self.config)),
            backoff_policy: None,
            request_timeout: Some(self.config.request_timeout.into()),
            subscription: Some(subscription),
        };
        // The proxy ends the stream when the client does, so the request stays open.
        let command = proto::TelemetryCommand { status: None, settings: Some(settings) };
        let requests = stream::iter([command]).chain(stream::pending());
        let link = self.connection.link().await?;
        let opening = async {
            let mut telemetry = link.call("Telemetry", &self.id, requests, None).await?;
            let reply: proto::TelemetryCommand = link.next(&mut telemetry).await?.unwrap_or_default();
            link.check(reply.status)?;
            Ok((telemetry, reply.settings.ok_or_else(|| link.incomplete())?))
        };
        let (telemetry, settings) = link.within(self.config.request_timeout, opening).await?;
        Ok(Session {
            member: Arc::clone(self),
            link,
            telemetry: Mutex::new(telemetry),
            is_orderly: settings.subscription.is_some_and(|subscription| subscription.fifo),
            max_deliveries: settings.backoff_policy.map_or(i32::MAX, |policy| policy.max_attempts),
        })
    }

    /// Removes the registration. If that fails, it expires after two minutes. Cancel safe.
    pub(crate) async fn unregister(&self) {
        let limit = self.config.request_timeout.min(Duration::from_secs(2));
        let call = self.connection.unary(
            "NotifyClientTermination",
            &self.id,
            self.request(),
            self.config.request_timeout,
        );
        let _: Result<Result<(proto::StatusResponse, _), _>, _> = tokio::time::timeout(limit, call).await;
    }

    /// Acknowledges messages, and returns one result for each, in order.
    ///
    /// # Errors
    /// Fails if no proxy responds.
    ///
    /// # Cancel safety
    /// If cancelled, each message may or may not be acknowledged.
    pub async fn ack(
        &self,
        entries: Vec<proto::AckMessageEntry>,
    ) -> Result<Vec<Result<(), ClientError>>, ClientError> {
        let handles: Vec<_> = entries.iter().map(|entry| entry.receipt_handle.clone()).collect();
        let (group, topic) = (proto::resource(&self.group), proto::resource(&self.topic));
        let request = proto::AckMessageRequest { group, topic, entries };
        let (response, from): (proto::AckMessageResponse, _) =
            self.connection.repeatable("AckMessage", &self.id, request).await?;
        if response.entries.is_empty() {
            from.check(response.status)?;
        }
        // A proxy that batches acknowledgements reorders the entries.
        let statuses: HashMap<_, _> =
            response.entries.into_iter().map(|entry| (entry.receipt_handle, entry.status)).collect();
        Ok(handles.iter().map(|handle| from.check(statuses.get(handle).cloned().flatten())).collect())
    }

    /// Makes a message invisible for `time` from now, and returns its new receipt handle. The old handle is still
    /// accepted, but has no effect.
    ///
    /// If cancelled, the handle may or may not have changed.
    pub(crate) async fn change_invisible_time(
        &self,
        entry: &proto::AckMessageEntry,
        time: Duration,
    ) -> Result<String, ClientError> {
        let request = proto::ChangeInvisibleDurationRequest {
            group: proto::resource(&self.group),
            topic: proto::resource(&self.topic),
            receipt_handle: entry.receipt_handle.clone(),
            invisible_duration: Some(time.into()),
            message_id: entry.message_id.clone(),
        };
        let (response, from): (proto::ChangeInvisibleDurationResponse, _) = self
            .connection
            .unary("ChangeInvisibleDuration", &self.id, request, self.config.request_timeout)
            .await?;
        from.check(response.status).map(|()| handle::renewed(response.receipt_handle))
    }
}

impl Session {
    /// Receives up to `max` messages, at most 32. Returns none if the long poll ends first.
    ///
    /// # Errors
    /// Fails if the proxy refuses or does not respond.
    ///
    /// # Cancel safety
    /// Not cancel safe: the broker continues the poll, and what it finds stays invisible until that time ends.
    pub async fn receive(&self, max: usize) -> Result<Vec<proto::Message>, ClientError> {
        let Self { member, link, .. } = self;
        let request = proto::ReceiveMessageRequest {
            group: proto::resource(&member.group),
            message_queue: Some(proto::MessageQueue {
                topic: proto::resource(&member.topic),
                broker: Some(proto::Broker { name: member.broker.clone(), ..proto::Broker::default() }),
                ..proto::MessageQueue::default()
            }),
            filter_expression: member.filter(),
            batch_size: i32::try_from(max.min(MAX_BATCH)).unwrap_or(1),
            invisible_duration: Some(member.config.invisible_time.into()),
            long_polling_timeout: Some(LONG_POLL.into()),
        };
        let limit = MAX_LONG_POLL + member.config.request_timeout;
        let receiving = async {
            let mut responses =
                link.call("ReceiveMessage", &member.id, stream::iter([request]), Some(limit)).await?;
            let mut messages = Vec::new();
            while let Some(proto::ReceiveMessageResponse { status, message }) =
                link.next(&mut responses).await?
            {
                messages.extend(message);
                if status.as_ref().is_some_and(|status| status.code != code::MESSAGE_NOT_FOUND) {
                    link.check(status)?;
                }
            }
            Ok(messages)
        };
        link.within(limit, receiving).await
    }

    /// Sends heartbeats until the registration is lost, and returns why.
    ///
    /// # Cancel safety
    /// Cancel safe.
    pub async fn keep_alive(&self) -> ClientError {
        let Self { member, link, .. } = self;
        let reading = async {
            let mut telemetry = self.telemetry.lock().await;
            while link.next(&mut telemetry).await?.is_some() {}
            Err::<(), ClientError>(link.failed("the proxy ended the session".to_owned()))
        };
        let heartbeats = async {
            loop {
                tokio::time::sleep(HEARTBEAT).await;
                let call =
                    link.unary("Heartbeat", &member.id, member.request(), member.config.request_timeout);
                let response: proto::StatusResponse = call.await?;
                link.check(response.status)?;
            }
        };
        let ended: Result<(), ClientError> = tokio::select! {
            ended = reading => ended,
            ended = heartbeats => ended,
        };
        ended.err().unwrap_or_else(|| link.incomplete())
    }
}
