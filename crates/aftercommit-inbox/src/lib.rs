//! The consumer core of aftercommit: **claim, handle, commit, then settle**, for every product and
//! every database.
//!
//! ```text
//! source ─► dispatch ─► lane: begin ─ claim ─ handle ─ prove ─ commit ─► settle: ack | give back | park
//! ```
//!
//! - [`Consumer`] is started on a [`Broker`](aftercommit_core::Broker) with an [`InboxStore`] and a
//!   [`Handler`] or [`BatchHandler`].
//! - One transaction holds the claim of the message ids and the handler's writes; it commits or
//!   nothing of it exists.
//! - Only [`evidence`] tells a broker "done": a commit, a duplicate, or a confirmed dead letter.
//! - [`DeadLetters`] is for what was given up: looking at it, sending it to its consumer again, throwing it away.
//! - Each message has its own transaction unless [`Consumer::max_batch`] or [`Consumer::batch`] enables batching.
//! - [`Consumer::leased`] is for effects outside the database, and [`Consumer::retention`] deletes old inbox records.

pub mod admin;
mod batch_size;
mod consumer;
mod decide;
mod dispatch;
mod error;
pub mod evidence;
mod handler;
pub mod health;
mod job;
mod judge;
mod lane;
pub mod lease;
pub mod letters;
mod made_up;
mod measures;
mod order;
mod origin;
mod outcome;
mod parked;
mod pause;
pub mod retention;
mod rounds;
mod router;
mod running;
mod sequence;
mod sessions;
mod settings;
mod settle;
mod shutdown;
mod start;
pub mod store;
mod suspects;
mod transaction;
mod typed;
mod waiting;
mod work;

pub use admin::InboxAdmin;
pub use consumer::Consumer;
pub use error::ConsumerError;
pub use handler::{BatchFn, BatchHandler, Handled, Handler, HandlerFn, batch_fn, handler_fn};
pub use health::{Complaint, Health};
pub use lease::{Lease, LeaseHandler, LeaseStore, lease_fn, leased};
pub use letters::DeadLetters;
pub use measures::name as metric;
pub use outcome::Outcome;
pub use parked::Parked;
pub use retention::{Retention, RetentionStore};
pub use router::Router;
pub use running::Running;
pub use sequence::{Advance, SequenceStore, Sequenced, sequenced};
pub use shutdown::shutdown_signal;
pub use store::{Failures, Fault, InboxStore, Session, StoreError};
pub use typed::{Typed, json, typed};
