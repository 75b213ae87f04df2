//! The reference broker of aftercommit: the contracts of `aftercommit-core` in memory.
//!
//! - Time is virtual, unless [`Settings::time`] says otherwise: nothing waits for the wall clock, [`Clock::advance`]
//!   moves it.
//! - Everything can be seen from outside: [`MemoryBroker::depth`], [`MemoryBroker::events`].
//! - Everything that happens to real brokers can be made to happen:
//!   [`cut_connections`](MemoryBroker::cut_connections), [`take_down`](MemoryBroker::take_down),
//!   [`restart`](MemoryBroker::restart), [`stall`](MemoryBroker::stall),
//!   [`lose_answers`](MemoryBroker::lose_answers), [`abandon`](MemoryBroker::abandon).
//! - [`Broken`] has a switch for each promise of the contracts. A conformance suite that stays
//!   green with a switch on does not test that promise.
//!
//! It is a test broker and a way to try things out: nothing survives the process.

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
