//! Converts to and from Pulsar messages. `docs/reference/pulsar.md` lists the mapping.

pub(crate) mod clock;
mod envelope;
mod incoming;
mod origins;
mod outgoing;
mod provenance;
mod retry;

pub(crate) use incoming::{incoming, position, unreadable};
pub(crate) use origins::Origins;
pub(crate) use outgoing::{Prepared, prepare};
pub(crate) use provenance::Provenance;
pub(crate) use retry::{with_max_jitter, with_retry_delay};

/// Internal properties, written by the publisher and hidden from handlers by the source.
mod own {
    /// The body is absent. The client library cannot write a null value.
    pub(super) const ABSENT_BODY: &str = "aftercommit-absent-body";
    /// The id in base64, if it is not UTF-8.
    pub(super) const RAW_ID: &str = "aftercommit-raw-message-id";
}

/// The names of Pulsar's metadata fields in `Message::native`.
mod native {
    pub(super) const CONTENT_TYPE: &str = "content_type";
    /// Overrides the key for ordering on a Key_Shared subscription.
    pub(super) const ORDERING_KEY: &str = "ordering_key";
    /// Whether the key was base64-encoded, as binary keys are. `false` is recorded only if there is also an ordering
    /// key.
    pub(super) const KEY_IS_BASE64: &str = "partition_key_b64_encoded";
    /// Milliseconds since the Unix epoch, if they differ from `occurred_at`.
    pub(super) const EVENT_TIME: &str = "event_time";
    /// The earliest delivery time, in milliseconds since the Unix epoch. An incoming message has it in `commands`
    /// instead, so that a copy is not delayed again.
    pub(super) const DELIVER_AT_TIME: &str = "deliver_at_time";
    /// Milliseconds since the Unix epoch. This and the following are sent only with retries and dead letters, as properties.
    pub(super) const PUBLISH_TIME: &str = "publish_time";
    pub(super) const PRODUCER_NAME: &str = "producer_name";
    pub(super) const SEQUENCE_ID: &str = "sequence_id";
    pub(super) const SCHEMA_VERSION: &str = "schema_version";
    pub(super) const REPLICATED_FROM: &str = "replicated_from";
}

/// The property for the content type, as in the CloudEvents Kafka binding.
const CONTENT_TYPE: &str = "content-type";

#[cfg(test)]
mod tests;
