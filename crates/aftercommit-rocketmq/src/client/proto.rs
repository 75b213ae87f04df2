//! The messages of RocketMQ's gRPC API (`apache.rocketmq.v2`), with only the fields that this crate uses.
//!
//! Names and tags follow the API definition, which documents them. A `oneof` is declared as optional fields and an enum
//! as an integer; both have the same encoding.
#![expect(missing_docs, reason = "the API definition documents each field")]

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::Bytes;

pub mod code {
    pub const OK: i32 = 20000;
    pub const BAD_REQUEST: i32 = 40000;
    pub const INVALID_RECEIPT_HANDLE: i32 = 40013;
    pub const MESSAGE_PROPERTY_CONFLICT_WITH_TYPE: i32 = 40014;
    pub const UNRECOGNIZED_CLIENT_TYPE: i32 = 40015;
    pub const UNAUTHORIZED: i32 = 40100;
    pub const FORBIDDEN: i32 = 40300;
    pub const MESSAGE_NOT_FOUND: i32 = 40401;
    pub const TOPIC_NOT_FOUND: i32 = 40402;
    pub const REQUEST_TIMEOUT: i32 = 40800;
    pub const PAYLOAD_TOO_LARGE: i32 = 41300;
    pub const MESSAGE_BODY_TOO_LARGE: i32 = 41301;
    pub const MESSAGE_PROPERTIES_TOO_LARGE: i32 = 43101;
    pub const INTERNAL_ERROR: i32 = 50000;
}

pub mod message_type {
    pub const NORMAL: i32 = 1;
    pub const FIFO: i32 = 2;
    pub const DELAY: i32 = 3;
    pub const TRANSACTION: i32 = 4;
}

pub mod permission {
    pub const READ: i32 = 2;
    pub const WRITE: i32 = 3;
    pub const READ_WRITE: i32 = 4;
}

pub const ADDRESS_SCHEME_DOMAIN_NAME: i32 = 3;
pub const CLIENT_TYPE_SIMPLE_CONSUMER: i32 = 3;
pub const DIGEST_TYPE_MD5: i32 = 2;
pub const ENCODING_IDENTITY: i32 = 1;
/// Means "compressed", whatever the algorithm.
pub const ENCODING_GZIP: i32 = 2;
pub const FILTER_TYPE_TAG: i32 = 1;

/// `google.protobuf.Duration`, or `Timestamp` as the duration since the Unix epoch.
#[derive(Clone, PartialEq, prost::Message)]
pub struct Time {
    #[prost(int64, tag = "1")]
    pub seconds: i64,
    #[prost(int32, tag = "2")]
    pub nanos: i32,
}

impl Time {
    pub(crate) fn millis(&self) -> i64 {
        self.seconds.saturating_mul(1000).saturating_add(i64::from(self.nanos / 1_000_000))
    }
}

impl From<Duration> for Time {
    fn from(time: Duration) -> Self {
        let seconds = i64::try_from(time.as_secs()).unwrap_or(i64::MAX);
        Self { seconds, nanos: time.subsec_nanos().cast_signed() }
    }
}

#[derive(Clone, PartialEq, prost::Message)]
pub struct Status {
    #[prost(int32, tag = "1")]
    pub code: i32,
    #[prost(string, tag = "2")]
    pub message: String,
}

#[derive(Clone, PartialEq, prost::Message)]
pub struct Resource {
    #[prost(string, tag = "2")]
    pub name: String,
}

/// The value of a field that names a topic or group.
#[must_use]
pub fn resource(name: &str) -> Option<Resource> {
    Some(Resource { name: name.to_owned() })
}

#[derive(Clone, PartialEq, prost::Message)]
pub struct Address {
    #[prost(string, tag = "1")]
    pub host: String,
    #[prost(int32, tag = "2")]
    pub port: i32,
}

#[derive(Clone, PartialEq, prost::Message)]
pub struct Endpoints {
    #[prost(int32, tag = "1")]
    pub scheme: i32,
    #[prost(message, repeated, tag = "2")]
    pub addresses: Vec<Address>,
}

#[derive(Clone, PartialEq, prost::Message)]
pub struct Broker {
    #[prost(string, tag = "1")]
    pub name: String,
    #[prost(int32, tag = "2")]
    pub id: i32,
    #[prost(message, tag = "3")]
    pub endpoints: Option<Endpoints>,
}

#[derive(Clone, PartialEq, prost::Message)]
pub struct MessageQueue {
    #[prost(message, tag = "1")]
    pub topic: Option<Resource>,
    #[prost(int32, tag = "3")]
    pub permission: i32,
    #[prost(message, tag = "4")]
    pub broker: Option<Broker>,
    #[prost(int32, repeated, tag = "5")]
    pub accept_message_types: Vec<i32>,
}

#[derive(Clone, PartialEq, prost::Message)]
pub struct Digest {
    #[prost(int32, tag = "1")]
    pub r#type: i32,
    #[prost(string, tag = "2")]
    pub checksum: String,
}

#[derive(Clone, PartialEq, prost::Message)]
pub struct SystemProperties {
    #[prost(string, optional, tag = "1")]
    pub tag: Option<String>,
    #[prost(string, repeated, tag = "2")]
    pub keys: Vec<String>,
    #[prost(string, tag = "3")]
    pub message_id: String,
    #[prost(message, tag = "4")]
    pub body_digest: Option<Digest>,
    #[prost(int32, tag = "5")]
    pub body_encoding: i32,
    #[prost(int32, tag = "6")]
    pub message_type: i32,
    #[prost(message, tag = "7")]
    pub born_timestamp: Option<Time>,
    #[prost(string, tag = "8")]
    pub born_host: String,
    #[prost(message, tag = "9")]
    pub store_timestamp: Option<Time>,
    #[prost(message, tag = "11")]
    pub delivery_timestamp: Option<Time>,
    #[prost(string, tag = "12")]
    pub receipt_handle: String,
    #[prost(int32, tag = "13")]
    pub queue_id: i32,
    #[prost(int64, tag = "14")]
    pub queue_offset: i64,
    #[prost(int32, tag = "16")]
    pub delivery_attempt: i32,
    #[prost(string, optional, tag = "17")]
    pub message_group: Option<String>,
    #[prost(string, optional, tag = "18")]
    pub trace_context: Option<String>,
}

#[derive(Clone, PartialEq, prost::Message)]
pub struct Message {
    #[prost(message, tag = "1")]
    pub topic: Option<Resource>,
    #[prost(btree_map = "string, string", tag = "2")]
    pub user_properties: BTreeMap<String, String>,
    #[prost(message, tag = "3")]
    pub system_properties: Option<SystemProperties>,
    #[prost(bytes = "bytes", tag = "4")]
    pub body: Bytes,
}

#[derive(Clone, PartialEq, prost::Message)]
pub struct FilterExpression {
    #[prost(int32, tag = "1")]
    pub r#type: i32,
    #[prost(string, tag = "2")]
    pub expression: String,
}

#[derive(Clone, PartialEq, prost::Message)]
pub struct SubscriptionEntry {
    #[prost(message, tag = "1")]
    pub topic: Option<Resource>,
    #[prost(message, tag = "2")]
    pub expression: Option<FilterExpression>,
}

#[derive(Clone, PartialEq, prost::Message)]
pub struct Subscription {
    #[prost(message, tag = "1")]
    pub group: Option<Resource>,
    #[prost(message, repeated, tag = "2")]
    pub subscriptions: Vec<SubscriptionEntry>,
    #[prost(bool, tag = "3")]
    pub fifo: bool,
}

#[derive(Clone, PartialEq, prost::Message)]
pub struct RetryPolicy {
    #[prost(int32, tag = "1")]
    pub max_attempts: i32,
}

#[derive(Clone, PartialEq, prost::Message)]
pub struct Settings {
    #[prost(int32, tag = "1")]
    pub client_type: i32,
    #[prost(message, tag = "2")]
    pub access_point: Option<Endpoints>,
    #[prost(message, tag = "3")]
    pub backoff_policy: Option<RetryPolicy>,
    #[prost(message, tag = "4")]
    pub request_timeout: Option<Time>,
    #[prost(message, tag = "6")]
    pub subscription: Option<Subscription>,
}

#[derive(Clone, PartialEq, prost::Message)]
pub struct TelemetryCommand {
    #[prost(message, tag = "1")]
    pub status: Option<Status>,
    #[prost(message, tag = "2")]
    pub settings: Option<Settings>,
}

/// `HeartbeatRequest`, or `NotifyClientTerminationRequest`, which has only the group.
#[derive(Clone, PartialEq, prost::Message)]
pub struct MemberRequest {
    #[prost(message, tag = "1")]
    pub group: Option<Resource>,
    #[prost(int32, tag = "2")]
    pub client_type: i32,
}

/// Any response that has only a status.
#[derive(Clone, PartialEq, prost::Message)]
pub struct StatusResponse {
    #[prost(message, tag = "1")]
    pub status: Option<Status>,
}

#[derive(Clone, PartialEq, prost::Message)]
pub struct QueryRouteRequest {
    #[prost(message, tag = "1")]
    pub topic: Option<Resource>,
    #[prost(message, tag = "2")]
    pub endpoints: Option<Endpoints>,
}

#[derive(Clone, PartialEq, prost::Message)]
pub struct QueryRouteResponse {
    #[prost(message, tag = "1")]
    pub status: Option<Status>,
    #[prost(message, repeated, tag = "2")]
    pub message_queues: Vec<MessageQueue>,
}

#[derive(Clone, PartialEq, prost::Message)]
pub struct SendMessageRequest {
    #[prost(message, repeated, tag = "1")]
    pub messages: Vec<Message>,
}

#[derive(Clone, PartialEq, prost::Message)]
pub struct SendResultEntry {
    #[prost(message, tag = "1")]
    pub status: Option<Status>,
    #[prost(string, tag = "2")]
    pub message_id: String,
}

#[derive(Clone, PartialEq, prost::Message)]
pub struct SendMessageResponse {
    #[prost(message, tag = "1")]
    pub status: Option<Status>,
    #[prost(message, repeated, tag = "2")]
    pub entries: Vec<SendResultEntry>,
}

#[derive(Clone, PartialEq, prost::Message)]
pub struct ReceiveMessageRequest {
    #[prost(message, tag = "1")]
    pub group: Option<Resource>,
    #[prost(message, tag = "2")]
    pub message_queue: Option<MessageQueue>,
    #[prost(message, tag = "3")]
    pub filter_expression: Option<FilterExpression>,
    #[prost(int32, tag = "4")]
    pub batch_size: i32,
    #[prost(message, tag = "5")]
    pub invisible_duration: Option<Time>,
    #[prost(message, tag = "7")]
    pub long_polling_timeout: Option<Time>,
}

#[derive(Clone, PartialEq, prost::Message)]
pub struct ReceiveMessageResponse {
    #[prost(message, tag = "1")]
    pub status: Option<Status>,
    #[prost(message, tag = "2")]
    pub message: Option<Message>,
}

/// Also `AckMessageResultEntry`, which adds the status.
#[derive(Clone, PartialEq, prost::Message)]
pub struct AckMessageEntry {
    #[prost(string, tag = "1")]
    pub message_id: String,
    #[prost(string, tag = "2")]
    pub receipt_handle: String,
    #[prost(message, tag = "3")]
    pub status: Option<Status>,
}

#[derive(Clone, PartialEq, prost::Message)]
pub struct AckMessageRequest {
    #[prost(message, tag = "1")]
    pub group: Option<Resource>,
    #[prost(message, tag = "2")]
    pub topic: Option<Resource>,
    #[prost(message, repeated, tag = "3")]
    pub entries: Vec<AckMessageEntry>,
}

#[derive(Clone, PartialEq, prost::Message)]
pub struct AckMessageResponse {
    #[prost(message, tag = "1")]
    pub status: Option<Status>,
    #[prost(message, repeated, tag = "2")]
    pub entries: Vec<AckMessageEntry>,
}

#[derive(Clone, PartialEq, prost::Message)]
pub struct ChangeInvisibleDurationRequest {
    #[prost(message, tag = "1")]
    pub group: Option<Resource>,
    #[prost(message, tag = "2")]
    pub topic: Option<Resource>,
    #[prost(string, tag = "3")]
    pub receipt_handle: String,
    #[prost(message, tag = "4")]
    pub invisible_duration: Option<Time>,
    #[prost(string, tag = "5")]
    pub message_id: String,
}

#[derive(Clone, PartialEq, prost::Message)]
pub struct ChangeInvisibleDurationResponse {
    #[prost(message, tag = "1")]
    pub status: Option<Status>,
    #[prost(string, tag = "2")]
    pub receipt_handle: String,
}
