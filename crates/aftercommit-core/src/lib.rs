//! The contracts of aftercommit.
//!
//! One promise stands behind every trait here: **the business write and the record that a message
//! was handled commit in one database transaction, and only then is the broker told.** A product
//! crate implements [`Broker`], [`Source`], [`Acker`] and [`Publisher`]; the consumer core drives
//! them; the conformance suites hold every implementation to what is written on the traits.
//!
//! This crate knows no broker client, no database and no async runtime.
//!
//! | module | what it says |
//! |---|---|
//! | [`message`], [`headers`] | the envelope: what travels, with its types kept |
//! | [`envelope`] | the envelope's fields as headers, for products without a place of their own |
//! | [`identity`] | who handled what: consumer name, message id, and where the id comes from |
//! | [`delivery`], [`acker`] | one message handed out, and the one right to settle it |
//! | [`source`], [`publisher`], [`broker`] | what a product must do, and what it must never do |
//! | [`failure`], [`retry`], [`dead_letter`] | what happens when handling does not succeed |
//! | [`origin`] | where a retried or replayed message was first published |
//! | [`backoff`] | pauses between tries |
//! | [`capabilities`], [`health`] | what a product can promise, and whether it works right now |
//! | [`settings`] | bounds of settings, and the parts of URLs |
//! | [`waiting`] | what a source has in hand and nobody holds |

pub mod acker;
pub mod backoff;
pub mod broker;
pub mod capabilities;
mod chain;
pub mod dead_letter;
pub mod delivery;
pub mod envelope;
pub mod failure;
mod fault;
pub mod headers;
pub mod health;
pub mod identity;
pub mod message;
pub mod origin;
pub mod publisher;
pub mod retry;
mod secret;
pub mod settings;
pub mod source;
pub mod subscription;
pub mod waiting;

pub use acker::{Acker, Redelivery, SettleError, Settled};
pub use broker::{Broker, BrokerError, Finding, Severity};
pub use capabilities::{Capabilities, Delay, Hint, Order, Settlement};
pub use chain::chain;
pub use dead_letter::{Detail, Diagnostics};
pub use delivery::{Batch, Delivery, DeliveryId, Redelivered};
pub use failure::{Failure, FailureClass};
pub use fault::{Fault, StoreError};
pub use headers::{HeaderValue, Headers};
pub use health::Signal;
pub use identity::{ConsumerName, IdError, IdPolicy, IdSource, MessageId, MissingId};
pub use message::{Message, Origin};
pub use publisher::{Destination, Outgoing, PublishError, Publisher, Receipt};
pub use retry::{Next, RetryPolicy};
pub use secret::Secret;
pub use source::{Backlog, Source, SourceError};
pub use subscription::{Binding, ConfigError, Subscription};
pub use waiting::Waiting;

/// An error of a client library, kept as a source and never part of a signature.
pub type BoxError = Box<dyn std::error::Error + Send + Sync + 'static>;
