//! The way out of aftercommit: **an event commits with the change it tells of, and leaves afterwards.**
//!
//! ```text
//! begin ─ business write ─ append ─ commit                  the producing service, in its own transaction
//!                                      └─► claim ─► publish ─► complete | put back     a relay, outside of it
//! ```
//!
//! - [`Event`] is what is written: a message, where it goes, and its place among those of its aggregate.
//! - [`OutboxStore`] is what a database must do: [`append`](OutboxStore::append) for the producing service, the rest for
//!   the relay.
//! - [`Relay`] sends what is committed. An event is published when the broker has answered positively, and not before.
//! - [`OutboxAdmin`] is for operators: it shows what is in an outbox, and mends what does not leave.
//!
//! An event leaves at least once, with the same id each time. Whoever consumes it needs an inbox.

pub mod admin;
mod error;
mod event;
mod lane;
mod metrics;
mod order;
mod relay;
mod sender;
pub mod store;

pub use crate::metrics::name as metric;
pub use admin::OutboxAdmin;
pub use error::RelayError;
pub use event::{Event, EventError};
pub use lane::record::Failed;
pub use order::{Order, Orders};
pub use relay::Relay;
pub use relay::running::Running;
pub use store::{Backlog, Claimed, Destinations, OutboxStore, Place, Token, Unsent, Verdict, Wanted};
