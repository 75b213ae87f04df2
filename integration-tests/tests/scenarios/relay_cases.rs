//! Relay cases specific to one broker or database.
//!
//! Needs PostgreSQL, RabbitMQ and Pulsar (`cargo xtask setup`, `cargo xtask services up`).

mod alarm;
mod conflicts;
mod full;
mod lost;
mod schema;
mod stage;
mod unsendable;
