//! The traits and types shared by aftercommit's inbox, outbox and broker crates.
//!
//! They support one guarantee: **a handler's writes and the inbox record of its message commit in one database
//! transaction, and only then is the message acknowledged.** A broker crate implements [`Broker`], [`Source`],
//! [`Acker`] and [`Publisher`]; the consumer and the relay drive them; the conformance suites verify the contract
//! documented on each trait.
//!
//! This crate depends on no broker client, database or async runtime.
//!
//! | Module | Contents |
//! |---|---|
//! | [`broker`], [`source`], [`acker`], [`publisher`] | the traits that a broker crate implements |
//! | [`BrokerWrapper`] | a broker that wraps another |
//! | [`subscription`], [`delivery`] | what a consumer reads and receives |
//! | [`message`], [`headers`], [`envelope`] | the message, its typed headers, and the mapping of fields to headers |
//! | [`body`], [`cloud_events`] | JSON bodies and CloudEvents, as producers write them |
//! | [`Converter`] | conversion of received messages, such as from Avro |
//! | [`identity`] | consumer names and message ids |
//! | [`failure`], [`retry`], [`dead_letter`], [`origin`] | handler failures, retries and dead letters |
//! | [`capabilities`], [`health`], [`progress`] | a broker's guarantees, health status and consumer positions |
//! | [`history`] | the messages that a source keeps for new and rebuilt consumers |
//! | [`handover`] | closing the PostgreSQL broker before a move to another |
//! | [`facts`], [`target`] | what consumers and relays record for operators |
//! | [`handling`] | the message being handled, as the outbox sees it, and whether its handler has appended |
//! | [`trace`] | spans for processing and publishing, and W3C trace context |
//! | [`sqlite`] | the check of the linked SQLite version |
//! | [`backoff`], [`settings`], [`waiting`], [`budget`] | helpers for broker crates: backoff, URL parsing, bounded buffering |

pub mod acker;
pub mod backoff;
#[doc(hidden)]
pub mod binding_key;
pub mod body;
pub mod broker;
pub mod budget;
pub mod capabilities;
mod chain;
pub mod cloud_events;
mod config_error;
mod converter;
pub mod dead_letter;
pub mod delivery;
pub mod envelope;
#[doc(hidden)]
pub mod environment;
mod erase;
mod event_type;
pub mod facts;
pub mod failure;
mod fault;
pub mod handling;
pub mod handover;
pub mod headers;
pub mod health;
pub mod history;
pub mod identity;
pub mod key_rule;
pub mod message;
pub mod origin;
pub mod progress;
pub mod publisher;
pub mod retry;
mod secret;
pub mod settings;
pub mod source;
mod source_state;
pub mod sqlite;
pub mod subscription;
pub mod target;
mod text;
#[cfg(feature = "tls")]
#[doc(hidden)]
pub mod tls;
pub mod trace;
pub mod waiting;
mod wrapper;

pub use acker::{Acker, Redelivery, SettleError, Settled};
pub use broker::{Broker, BrokerError, Concern, Finding, Severity};
pub use capabilities::{Capabilities, Delay, Hint, Order, Settlement};
pub use chain::chain;
pub use converter::Converter;
pub use dead_letter::{Detail, Diagnostics};
pub use delivery::{Batch, Delivery, DeliveryId, Redelivered};
pub use event_type::EventType;
pub use failure::{Failure, FailureClass};
pub use fault::{Fault, StoreError};
pub use headers::{HeaderValue, Headers};
pub use health::Signal;
pub use history::History;
pub use identity::{ConsumerName, IdError, IdPolicy, IdSource, MessageId, MissingId};
pub use message::{Message, Origin};
pub use progress::Progress;
pub use publisher::{Destination, Outgoing, PublishError, Publisher, Receipt};
pub use retry::{Next, RetryPolicy};
pub use secret::Secret;
pub use source::{Backlog, Source, SourceError};
pub use source_state::SourceState;
pub use subscription::{Binding, ConfigError, FailureStorage, Subscription};
pub use target::BrokerIdentity;
pub use text::{inert, is_terminal_control};
pub use waiting::Waiting;
pub use wrapper::BrokerWrapper;

/// A boxed future.
///
/// The body of an `async fn` is compiled again in each crate that awaits it, together with everything that it awaits. A function
/// that is not generic and returns this type is compiled only in its own crate, so large entry points delegate to one.
pub type BoxFuture<'a, T> = std::pin::Pin<Box<dyn Future<Output = T> + Send + 'a>>;

/// A client library's error, boxed so that its type stays out of the public API.
pub type BoxError = Box<dyn std::error::Error + Send + Sync + 'static>;
