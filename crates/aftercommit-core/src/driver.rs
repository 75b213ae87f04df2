//! The helpers that aftercommit's broker and store crates share, and the broker capabilities that only they
//! use.
//!
//! **This module is exempt from semver:** any release may change it.

pub use crate::chain::chain;
pub use crate::choice::Choice;
pub use crate::dead_letter::{Detail, Diagnostics};
pub use crate::delivery::DeliveryId;
pub use crate::progress::Progress;
pub use crate::queue_tables::QueueTables;
pub use crate::retry::Next;
pub use crate::text::{inert, is_terminal_control};
pub use crate::waiting::Waiting;

/// Exponential backoff with jitter.
pub mod backoff {
    pub use crate::backoff::{ReconnectBackoff, delay};
}

/// Binding keys of topic exchanges: `*` matches one word, and `#` any number of words.
pub mod binding_key {
    pub use crate::binding_key::{covers, matches};
}

/// JSON bodies as producers write them: plain, with a byte order mark, or in Schema Registry framing.
pub mod body {
    pub use crate::body::{MAX_JSON_DEPTH, is_too_deep, json_text};
}

/// A connection to a broker, which opens sources and publishers.
pub mod broker {
    pub use crate::broker::{cannot_keep_failures, check_failure_storage};
}

/// Bounds the messages that a source holds in memory, in bytes.
pub mod budget {
    pub use crate::budget::{Budget, Buffered, Charge, DEFAULT_MEMORY_BUDGET, MIN_MEMORY_BUDGET, Stored};
}

/// CloudEvents 1.0, in binary mode (attributes in headers) and structured mode (attributes in a JSON body).
pub mod cloud_events {
    pub use crate::cloud_events::{Attributes, attribute_of, is_declared_structured, structured};
}

/// The diagnostic headers that a failed message carries to a retry tier or the dead-letter destination.
pub mod dead_letter {
    pub use crate::dead_letter::{
        HEADER_PREFIX, MAX_ERROR, MAX_FIELD, header, order, ordering_key, readable, remove_diagnostics,
    };
}

/// Maps envelope fields to and from headers, for brokers that have no native property for them.
pub mod envelope {
    pub use crate::envelope::{
        bytes, header, occurred_at, read, text, time, time_from_millis, write, write_bytes, write_text,
        write_time,
    };
}

/// Wall time and randomness, which the project's simulation replaces so that a seed repeats its run.
pub mod environment {
    #[cfg(feature = "unstable-simulation")]
    pub use crate::environment::scope;
    pub use crate::environment::{Environment, current, now_utc, random};
}

/// What consumers and relays record about themselves, so that operators can be told what needs attention.
pub mod facts {
    pub use crate::facts::{
        Condition, ConditionKind, HEARTBEAT_INTERVAL, Loss, LossKind, RecurringRecord, RelayHeartbeat,
        process_name,
    };
}

/// What a consumer and the code that its handler calls know about each other.
pub mod handling {
    pub use crate::handling::cause::{Cause, idempotency_key, new_event_id};
    pub use crate::handling::context::{Handling, current_cause, detect_append};
}

/// Leaving the PostgreSQL broker for another one.
pub mod handover {
    pub use crate::handover::{BROKER, Handover};
}

/// Typed message headers.
pub mod headers {
    pub use crate::headers::{TooDeep, json};
}

/// The deduplication key, (consumer name, message id), and where the id comes from.
pub mod identity {
    pub use crate::identity::{Extractor, Field, MAX_MESSAGE_ID, Resolved, batch_member, position};
}

/// For stores: how a consumer chooses ordering keys.
pub mod key_rule {
    pub use crate::key_rule::{DeriveKeys, KEYLESS, KeyRule, keyless, keyless_partition};
}

/// The broker-independent message type.
pub mod message {
    pub use crate::message::{IdKind, IntoId, UNREADABLE, json};
}

/// Preserves the origin of a republished message in headers, because the copy arrives from another
/// destination.
pub mod origin {
    pub use crate::origin::{carry, header, recorded};
}

/// How far a subscription has consumed its source.
pub mod progress {
    pub use crate::progress::Position;
}

/// Range checks and URL parsing shared by the broker crates.
pub mod settings {
    pub use crate::settings::{
        ENCODING_ADVICE, at_most, between, choice, decoded, flag, hosts, invalid, millis, number,
        query_pairs, split_url, unknown_key, url_per_host,
    };
}

/// Receiving messages from a broker.
pub mod source {
    pub use crate::source::LossRecorder;
}

/// The check of the linked SQLite library, for the store and the queue file.
pub mod sqlite {
    pub use crate::sqlite::{version_finding, warn_if_outdated};
}

/// Where a process sends or receives messages, so that two processes of one database can be compared.
pub mod target {
    pub use crate::target::{DestinationLimit, RelayTarget};
}

/// The cryptography for the TLS connections that aftercommit configures itself.
#[cfg(feature = "tls")]
pub mod tls {
    pub use crate::tls::provider;
}

/// Spans under OpenTelemetry's messaging conventions.
pub mod trace {
    pub use crate::trace::{
        begin_publish, process, publish, publish_copy, record_error, with_current_context,
    };
}
