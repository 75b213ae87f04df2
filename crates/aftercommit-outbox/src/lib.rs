//! The transactional outbox of aftercommit: **an event commits with the change it describes and is published
//! afterwards.**
//!
//! ```text
//! producer:  begin ─ business write ─ append ─ commit
//! relay:                                         └─► claim ─► publish ─► complete | put back
//! ```
//!
//! - [`Event`] is a message, its destination and an optional sequence number.
//! - [`OutboxStore`] is the database interface: [`append`](OutboxStore::append), [`schedule`](OutboxStore::schedule) and
//!   [`cancel`](OutboxStore::cancel) for producers, the rest for the relay.
//! - [`Relay`] publishes committed events and marks each as published once the broker confirms it.
//! - [`Recurring`] is an event that a relay appends at the times of a cron expression.
//! - [`OutboxAdmin`] lets operators list, retry and discard events.
//!
//! An event is published at least once, always with the same id, so consumers need an inbox to deduplicate it.
//!
//! [`driver`] has the types that only a store needs, and is exempt from semver.

pub mod admin;
pub mod driver;
mod error;
mod event;
mod lane;
mod metrics;
mod moves;
mod order;
mod recurring;
mod relay;
mod routes;
mod sender;
mod store;

pub use crate::metrics::name as metric;
pub use admin::OutboxAdmin;
pub use error::RelayError;
pub use event::list::ToEvents;
pub use event::{Event, EventError};
pub use lane::failed::Failed;
pub use order::{Order, Orders};
pub use recurring::Recurring;
pub use relay::Relay;
pub use relay::health::Health;
pub use relay::running::Running;
pub use store::{Cancellation, OutboxStore};
