//! An in-memory model of aftercommit's PostgreSQL store, for tests in virtual time.
//!
//! A [`Database`] is the server, and each [`ModelStore`] is one client with its own pool. The stores follow the statements of
//! `aftercommit-sql` under READ COMMITTED, with its default timeouts, so a change of that SQL needs the same change here.
//!
//! The model is deterministic: it reads only tokio's clock, spawns no task and uses no randomness. Whichever client is polled does the
//! server's work, so the statements and timeouts of a frozen client still take effect.
//!
//! # Differences from PostgreSQL
//! - A statement that has waited for a lock keeps its locks and its timestamp, and runs again on the latest rows.
//! - Every commit is durable, and there are no standbys, privileges, migrations or outbox.
//! - Business writes take no locks, and belong to no table that a rebuild could empty.
//! - Round trips that neither read nor lock rows, such as PREPARE, are left out.

mod admin;
mod audit;
mod connection;
mod control;
mod counters;
mod database;
mod deployments;
mod edit;
mod engine;
mod error;
mod facts;
mod failures;
mod leases;
mod progress;
mod retention;
mod rows;
mod sequences;
mod server;
mod session;
mod store;
mod table;
mod transaction;

pub use connection::{Command, Connection};
pub use database::{Database, Loss, Reply, Statement, StoredMessage};
pub use edit::Edit;
pub use engine::Change;
pub use session::ModelSession;
pub use store::{ClientId, ModelStore};
