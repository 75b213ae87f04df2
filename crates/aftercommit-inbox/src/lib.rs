//! The transactional inbox of aftercommit: **claim, handle, commit, then settle**, on any broker and database.
//!
//! ```text
//! source ─► dispatch ─► lane: begin ─ claim ─ handle ─ prove ─ commit ─► settle: acknowledge | retry | dead-letter
//! ```
//!
//! - A [`Consumer`] runs on a [`Broker`](aftercommit_core::Broker), with an [`InboxStore`] and a [`Handler`] or
//!   [`BatchHandler`], usually created from a plain [`async fn`](function).
//! - The claim of a message id and the handler's writes commit in one transaction, or not at all.
//! - A message is acknowledged only with evidence: a commit, an existing inbox record, or a confirmed or stored copy.
//! - Retries and dead letters are kept at the broker, or [in the database](aftercommit_core::Subscription::failures_in_database).
//! - [`DeadLetters`] inspects, replays and discards the messages that failed permanently.
//! - Each message has its own transaction unless [`Consumer::max_batch`] or [`Consumer::batch`] enables batching.
//! - [`Consumer::leased`] is for effects outside the database, and [`Consumer::retention`] deletes old inbox records.
//! - [`Consumer::verified`] is for a handler in another program, which commits the inbox record with its own work.
//! - [`Deduplicator`] is the same inbox without a broker, for webhooks.
//! - [`Consumer::circuit_breaker`] keeps the backlog through an outage, and [`control`] pauses consumers.
//! - Each start compares itself with the recorded [`deployment`], and warns of changes that can lose or double an effect.
//!
//! [`driver`] has the interface that a store implements, and is exempt from semver.

mod admin;
mod audit;
mod backoff;
mod batch_members;
mod consumer;
pub mod control;
mod convert;
pub mod dead_letters;
mod decide;
mod deduplicator;
pub mod deployment;
mod dispatch;
pub mod driver;
mod early;
mod environment;
mod erase;
mod error;
mod evidence;
mod failures;
pub mod function;
mod handler;
mod health;
mod job;
mod lane;
pub mod lease;
mod maintenance;
mod metrics;
mod panic;
mod rate_limit;
pub mod retention;
mod scheduler;
mod settings;
mod settle;
mod store;
mod test_mode;
#[cfg(test)]
mod testing;
mod ticks;

pub use consumer::Consumer;
pub use consumer::handle::Running;
pub use consumer::shutdown::shutdown_signal;
pub use dead_letters::DeadLetters;
pub use deduplicator::{Deduplicator, DeduplicatorBuilder, OnceError};
pub use error::ConsumerError;
pub use function::{
    AnyResult, event_batch_fn, raw_batch_fn, raw_fn, typed_batch_fn, typed_fn, typed_with_fn,
};
pub use handler::decode::{cloud_event_data, json};
pub use handler::router::Router;
pub use handler::sequence::{SequenceStore, Sequenced, sequenced};
pub use handler::typed::{typed, typed_with};
pub use handler::{BatchHandler, Handled, Handler, batch_fn, handler_fn};
pub use health::{Health, HealthIssue};
pub use lease::{Decision, Lease, LeaseHandler, LeaseRouter, leased};
pub use metrics::name as metric;
pub use metrics::outcome::{Counts, Outcome};
pub use retention::Retention;
pub use settle::dead_lettered::DeadLettered;
pub use store::InboxStore;
