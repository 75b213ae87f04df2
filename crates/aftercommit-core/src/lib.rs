//! The traits and types shared by aftercommit's inbox, outbox and broker crates.
//!
//! They support one guarantee: **a handler's writes and the inbox record of its message commit in one database
//! transaction, and only then is the message acknowledged.** A broker crate implements [`Broker`], [`Source`],
//! [`Acker`] and [`Publisher`]; the consumer and the relay drive them; the conformance suites verify the contract
//! documented on each trait.
//!
//! This crate depends on no broker client, database or async runtime.
//!
//! | For | Use |
//! |---|---|
//! | Implementing a broker | [`Broker`], [`Source`], [`Acker`], [`Publisher`], [`Capabilities`], [`history`] |
//! | Wrapping a broker | [`BrokerWrapper`] |
//! | What a consumer reads and receives | [`Subscription`], [`Delivery`] |
//! | The message | [`Message`], [`Headers`], [`EventType`], [`Converter`] |
//! | Consumer names and message ids | [`ConsumerName`], [`MessageId`], [`IdPolicy`] |
//! | Failures and retries | [`Failure`], [`RetryPolicy`], [`StoreError`] |
//! | The message being handled | [`handling`] |
//!
//! [`driver`] has the helpers of aftercommit's own broker and store crates, and is exempt from semver.

mod acker;
mod backoff;
mod binding_key;
mod body;
mod broker;
mod budget;
mod capabilities;
mod chain;
mod choice;
mod cloud_events;
mod config_error;
mod converter;
mod dead_letter;
mod delivery;
pub mod driver;
mod duplicate;
mod envelope;
mod environment;
mod erase;
mod event_type;
mod facts;
mod failure;
mod fault;
mod finding;
pub mod handling;
mod handover;
mod headers;
mod health;
pub mod history;
mod identity;
mod key_rule;
mod message;
mod origin;
mod progress;
mod publisher;
mod queue_tables;
mod retry;
mod route_summary;
mod secret;
mod settings;
mod source;
mod source_state;
mod sqlite;
mod subscription;
mod target;
mod text;
#[cfg(feature = "tls")]
mod tls;
mod trace;
mod waiting;
mod wrapper;

pub use acker::{Acker, Redelivery, SettleError, Settled};
pub use broker::{Broker, BrokerError};
pub use capabilities::{Capabilities, Delay, Hint, Order, Settlement};
pub use converter::Converter;
pub use delivery::{Batch, Delivery, NearDeliveryLimit, Redelivered};
pub use duplicate::Duplicate;
pub use event_type::EventType;
pub use failure::{Failure, FailureClass};
pub use fault::{Fault, StoreError};
pub use finding::{Concern, Finding, Severity};
pub use headers::{HeaderValue, Headers};
pub use health::Signal;
pub use history::History;
pub use identity::{ConsumerName, IdError, IdPolicy, IdSource, MessageId, MissingId};
pub use message::{Message, Origin};
pub use publisher::{Destination, Outgoing, PublishError, Publisher, Receipt};
pub use retry::RetryPolicy;
pub use route_summary::RouteSummary;
pub use secret::Secret;
pub use source::{Backlog, Source, SourceError};
pub use source_state::SourceState;
pub use subscription::{Binding, ConfigError, FailureStorage, KeyOrder, Subscription};
pub use target::BrokerIdentity;
pub use wrapper::BrokerWrapper;

/// A boxed future.
///
/// The body of an `async fn` is compiled again in each crate that awaits it, together with everything that it awaits. A function
/// that is not generic and returns this type is compiled only in its own crate, so large entry points delegate to one.
pub type BoxFuture<'a, T> = std::pin::Pin<Box<dyn Future<Output = T> + Send + 'a>>;

/// A client library's error, boxed so that its type stays out of the public API.
pub type BoxError = Box<dyn std::error::Error + Send + Sync + 'static>;
