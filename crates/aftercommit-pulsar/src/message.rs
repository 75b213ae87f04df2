//! Messages ↔ Pulsar messages. The README says which field travels where.

pub(crate) mod clock;
mod envelope;
mod incoming;
mod outgoing;
mod provenance;
mod retry;

pub(crate) use incoming::{incoming, position, unreadable};
pub(crate) use outgoing::{Prepared, prepare};
pub(crate) use provenance::Provenance;
pub(crate) use retry::{with_max_jitter, with_retry_delay};

/// Names of the properties that are ours between publisher and source. They are not shown to handlers.
mod own {
    /// There was no body: the client library cannot write a null value.
    pub(super) const ABSENT_BODY: &str = "aftercommit-absent-body";
    /// The id in base64, where it is not text.
    pub(super) const RAW_ID: &str = "aftercommit-raw-message-id";
}

/// Native properties that are kept under these names.
mod native {
    pub(super) const CONTENT_TYPE: &str = "content_type";
    /// Bytes by which a Key_Shared subscription keeps order, in the place of the key.
    pub(super) const ORDERING_KEY: &str = "ordering_key";
    /// Whether the key travelled in base64, as those that are bytes to their producer do; `false` is said where there is an
    /// ordering key, too.
    pub(super) const KEY_IS_BASE64: &str = "partition_key_b64_encoded";
    /// Milliseconds since the Unix epoch, where they are not what `occurred_at` says.
    pub(super) const EVENT_TIME: &str = "event_time";
    /// Milliseconds since the Unix epoch before which nobody is to have the message. Sent, and shown among the commands
    /// instead: a copy of the message is not to wait once more.
    pub(super) const DELIVER_AT_TIME: &str = "deliver_at_time";
    /// Milliseconds since the Unix epoch. This and the following are sent only with retries and dead letters, as properties.
    pub(super) const PUBLISH_TIME: &str = "publish_time";
    pub(super) const PRODUCER_NAME: &str = "producer_name";
    pub(super) const SEQUENCE_ID: &str = "sequence_id";
    pub(super) const SCHEMA_VERSION: &str = "schema_version";
    pub(super) const REPLICATED_FROM: &str = "replicated_from";
}

/// Where the content type travels, as CloudEvents' binding for Kafka has it.
const CONTENT_TYPE: &str = "content-type";

#[cfg(test)]
mod tests;
