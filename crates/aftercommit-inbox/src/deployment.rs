//! The record of what is deployed, with which each start compares itself.
//!
//! A subscription is recorded in two steps. [`announce`](crate::driver::deployment::announce) adds its
//! record before its source is declared, and decides what only a first start can know: whether the consumer
//! is new, and whether it would take or leave behind another subscription's messages. The consumer completes the record when it has opened the
//! source, before it handles a message.

pub(crate) mod announce;
mod broker_move;
mod changes;
pub(crate) mod choices;
pub(crate) mod declare;
mod other_consumers;
mod other_readers;
pub(crate) mod rebuild;
pub(crate) mod record;
mod replaced_source;
mod replacement;
pub(crate) mod start;
mod unbound_consumers;
pub(crate) mod wiring;

pub(crate) use announce::has_inbox;
pub use broker_move::BrokerMove;
pub(crate) use record::{Deployment, Stage};
pub(crate) use wiring::Wiring;
