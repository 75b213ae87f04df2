//! What the examples share: one story, the same on every product and database.
//!
//! `order-service` publishes `order.created` to the exchange `orders.events`; `inventory-service` reads its own
//! queue, or the topic of that name where there are no exchanges, takes one item per order out of the stock and writes a reservation, or a rejection when the stock is
//! used up. Which broker and which database is a matter of two URLs.

mod args;
mod database;
mod log;
mod order;
mod payment_service;
mod place;
mod sql;
mod story;
mod warehouse;

pub use aftercommit::core::BoxError;
pub use args::{Args, Help};
pub use database::Database;
pub use log::{Counters, exit_code, log_to_stderr};
pub use order::{EVENTS, OrderCreated, subscription};
pub use payment_service::{PaymentService, Requests};
pub use place::{destination, placed};
pub use sql::Sql;
pub use story::{Figures, Story, new_run, publish, ready};
pub use warehouse::{Rows, Warehouse};
