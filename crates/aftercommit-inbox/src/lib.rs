//! The transactional inbox of aftercommit: **claim, handle, commit, then settle**, on any broker and database.
//!
//! ```text
//! source ─► dispatch ─► lane: begin ─ claim ─ handle ─ prove ─ commit ─► settle: acknowledge | retry | dead-letter
//! ```
//!
//! - A [`Consumer`] runs on a [`Broker`](aftercommit_core::Broker), with an [`InboxStore`] and a [`Handler`] or
//!   [`BatchHandler`], usually created from a plain [`async fn`](function).
//! - The claim of a message id and the handler's writes commit in one transaction, or not at all.
//! - A message is acknowledged only with [`evidence`]: a commit, an existing inbox record, or a confirmed or stored copy.
//! - Retries and dead letters are kept at the broker, or [in the database](failures).
//! - [`DeadLetters`] inspects, replays and discards the messages that failed permanently.
//! - Each message has its own transaction unless [`Consumer::max_batch`] or [`Consumer::batch`] enables batching.
//! - [`Consumer::leased`] is for effects outside the database, and [`Consumer::retention`] deletes old inbox records.
//! - [`Consumer::verified`] is for a handler in another program, which commits the inbox record with its own work.
//! - [`Deduplicator`] is the same inbox without a broker, for webhooks.
//! - [`Consumer::circuit_breaker`] keeps the backlog through an outage, and [`control`] pauses consumers.
//! - Each start compares itself with the recorded [`deployment`], and warns of changes that can lose or double an effect.

pub mod admin;
pub mod audit;
mod backoff;
mod batch_members;
mod consumer;
pub mod control;
mod convert;
mod decide;
mod deduplicator;
pub mod deployment;
mod dispatch;
mod early;
mod environment;
mod erase;
mod error;
pub mod evidence;
pub mod failures;
pub mod function;
mod handler;
pub mod health;
mod job;
mod lane;
pub mod lease;
pub mod letters;
mod maintenance;
mod metrics;
mod panic;
mod rate_limit;
pub mod retention;
mod scheduler;
mod settings;
mod settle;
pub mod store;
#[doc(hidden)]
pub mod test_mode;
#[cfg(test)]
mod testing;

pub use admin::InboxAdmin;
pub use consumer::Consumer;
pub use consumer::handle::Running;
pub use consumer::shutdown::shutdown_signal;
pub use deduplicator::{Deduplicator, DeduplicatorBuilder, OnceError};
pub use error::ConsumerError;
pub use function::{
    AnyResult, leased_with_state, raw_batch_fn, raw_fn, typed_batch_fn, typed_fn, typed_with_fn,
};
pub use handler::decode::{cloud_event_data, json};
pub use handler::router::Router;
pub use handler::sequence::{Advance, SequenceStore, Sequenced, sequenced};
pub use handler::typed::{Typed, TypedWith, typed, typed_with};
pub use handler::{BatchFn, BatchHandler, Handled, Handler, HandlerFn, batch_fn, handler_fn};
pub use health::{Health, HealthIssue};
pub use lease::{Lease, LeaseHandler, LeaseRouter, LeaseStore, lease_fn, leased};
pub use letters::DeadLetters;
pub use metrics::name as metric;
pub use metrics::outcome::{Counts, Outcome};
pub use retention::{Retention, RetentionStore};
pub use settle::parked::Parked;
pub use store::{Failures, Fault, InboxStore, Session, StoreError};
