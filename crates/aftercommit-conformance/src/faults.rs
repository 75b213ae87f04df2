//! Decorators that inject crashes, errors, lost responses and delays into broker, store and handler calls.
//!
//! A [`Script`] numbers the points before and after each call (see [`Seam`]). Record a run without faults to list the
//! points, then repeat it with a fault at each one:
//!
//! ```
//! use aftercommit_conformance::driver::faults::{Fault, Script};
//!
//! # async fn scenario(script: Script) {}
//! # async fn example() {
//! let clean = Script::record();
//! scenario(clean.clone()).await;
//! for point in clean.trace() {
//!     let script = Script::record().with(point.number, Fault::Crash);
//!     tokio::select! {
//!         () = scenario(script.clone()) => {}
//!         _ = script.crashed() => {} // drops the scenario, like a killed process
//!     }
//!     // Finish the work on a new connection and check that nothing was lost.
//! }
//! # }
//! ```
//!
//! The production crates contain no fault hooks; all injection happens in these wrappers.

mod acker;
mod broker;
mod handler;
mod outbox;
mod publisher;
mod script;
mod source;
mod store;

#[cfg(test)]
mod tests;

pub use acker::FaultyAcker;
pub use broker::FaultyBroker;
pub use handler::FaultyHandler;
pub use outbox::FaultyOutbox;
pub use publisher::FaultyPublisher;
pub use script::{Action, Fault, Injected, Point, Script, Seam, Side};
pub use source::FaultySource;
pub use store::{FaultySession, FaultyStore, Outage, Starts};
