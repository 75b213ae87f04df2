//! An in-memory reference implementation of the `aftercommit-core` broker traits, for tests and experiments. Nothing is
//! persisted.
//!
//! - Time is virtual by default ([`Settings::time`]): only [`Clock::advance`] moves it.
//! - [`MemoryBroker::depth`] and [`MemoryBroker::events`] expose the broker's state.
//! - [`cut_connections`](MemoryBroker::cut_connections), [`take_down`](MemoryBroker::take_down),
//!   [`restart`](MemoryBroker::restart), [`stall`](MemoryBroker::stall), [`lose_answers`](MemoryBroker::lose_answers)
//!   and [`abandon`](MemoryBroker::abandon) simulate failures.
//! - [`Broken`] injects contract violations. A conformance suite that still passes with one enabled does not test that
//!   part of the contract.

mod acker;
mod broker;
mod config;
mod message;
mod publisher;
mod server;
mod source;
mod topology;

pub use broker::{MemoryBroker, connect};
pub use config::{Settings, Time};
pub use server::broken::Broken;
pub use server::clock::Clock;
pub use server::event::{Event, Position};
pub use server::queue::{Depth, Limit, Overflow};
