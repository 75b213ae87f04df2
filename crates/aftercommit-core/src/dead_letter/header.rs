//! Names of the diagnostic headers on dead letters and on messages in a retry tier.

/// The consumer that failed to handle the message.
pub const CONSUMER: &str = "aftercommit-consumer";
/// The id that deduplication used, if there was one.
pub const MESSAGE_ID: &str = "aftercommit-message-id";
/// The event type, if there was one.
pub const EVENT_TYPE: &str = "aftercommit-event-type";
/// The aggregate id, if there was one.
pub const AGGREGATE_ID: &str = "aftercommit-aggregate-id";
/// Where the message was first published to.
pub const DESTINATION: &str = "aftercommit-original-destination";
/// The routing key it was published with.
pub const ROUTING_KEY: &str = "aftercommit-original-routing-key";
/// Its position in the source.
pub const POSITION: &str = "aftercommit-original-position";
/// The failure class: `transient` (attempts exhausted), `poison`, `invariant` or `crash`.
pub const CLASS: &str = "aftercommit-failure-class";
/// The last error, truncated.
pub const ERROR: &str = "aftercommit-last-error";
/// How many attempts failed.
pub const ATTEMPTS: &str = "aftercommit-attempts";
/// The time of the first failure (RFC 3339, database clock).
pub const FIRST_FAILED_AT: &str = "aftercommit-first-failed-at";
/// The time of the last failure.
pub const LAST_FAILED_AT: &str = "aftercommit-last-failed-at";
/// When a retry is due whose failure [named its delay](crate::Failure::retry_after) (RFC 3339, the consumer's clock).
pub const NOT_BEFORE: &str = "aftercommit-not-before";
/// Present if the failure named the delay of [`NOT_BEFORE`]. Without it, the retry may be an early event, which need not wait for that time.
pub const RETRY_AFTER: &str = "aftercommit-retry-after";
/// [`Message::commands`](crate::Message::commands) as text. They are not resent, because the broker would act on
/// them.
pub const COMMANDS: &str = "aftercommit-broker-commands";
