//! PostgreSQL as the broker: durable queues in ordinary tables, in the application's database or another.
//!
//! A message is routed to one row in each of its queues, leased by a consumer, and deleted when it is acknowledged. Retries and dead
//! letters belong to the inbox, so a subscription needs [failures in the database](aftercommit_core::Subscription::failures_in_database).
//!
//! ```no_run
//! use aftercommit_core::{Broker, Subscription};
//! use aftercommit_sql::pgqueue::{Config, PgQueue};
//!
//! # async fn example() -> Result<(), aftercommit_core::BoxError> {
//! let queue = PgQueue::connect(Config::new("postgres://app@localhost/shop")?).await?;
//! queue.declare(&Subscription::topic("shipping", "orders")?.ordered()).await?;
//! # Ok(()) }
//! ```

mod acks;
mod broker;
pub(crate) mod client;
mod config;
mod connections;
mod erase;
mod error;
mod handover;
mod idle_polls;
mod leased;
mod owned;
mod publisher;
mod queue;
mod readers;
mod retire;
pub(crate) mod routing;
mod schema;
mod statements;
mod topology;
mod wake_ups;

pub use broker::{PgQueue, connect};
pub use config::Config;
pub use schema::migration_sql;

pub(crate) const PRODUCT: &str = aftercommit_core::driver::handover::BROKER;
