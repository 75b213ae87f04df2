//! Relay cases specific to one broker or database.
//!
//! Needs PostgreSQL, RabbitMQ and Pulsar (`cargo xtask setup`, `cargo xtask services up`).

mod conflicts;
mod failover;
mod fixture;
mod full_queue;
mod lost_confirm;
mod memory_alarm;
mod schema;
mod unsendable;
