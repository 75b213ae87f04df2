//! Conformance test suites and fault injection for aftercommit brokers and stores.
//!
//! Run a suite from a test target with `harness = false`. `docs/internals/adding-a-broker.md` lists the steps for a new broker.
//!
//! ```no_run
//! # #[cfg(feature = "suites")] {
//! use std::process::ExitCode;
//! use std::sync::Arc;
//! use aftercommit_conformance::{broker, trial};
//!
//! // Call this from the test target's `main`, with your fixture.
//! fn run(fixture: Arc<dyn broker::BrokerFixture>) -> ExitCode {
//!     broker::main(&fixture, trial::runtime)
//! }
//! # }
//! ```
//!
//! | Module | Contents |
//! |---|---|
//! | [`broker`] | Tests for a [`Broker`](aftercommit_core::Broker) |
//! | [`trial`] | The test type and its runner |
//! | [`proxy`] | A TCP proxy that cuts, stalls or delays connections |
//! | [`driver`] | Tests for stores, the consumer and the relay, and decorators that inject faults; exempt from semver |
//!
//! Everything except [`driver::faults`] needs the default feature `suites`.

// The suites without unit tests are left out of that build, because they take most of the time to compile.
#![cfg_attr(test, allow(unused, reason = "the omitted suites use the rest"))]

#[cfg(feature = "suites")]
pub mod broker;
#[cfg(feature = "suites")]
mod case;
pub mod driver;
mod faults;
mod forward;
#[cfg(all(feature = "suites", not(test)))]
mod inbox;
#[cfg(all(feature = "suites", not(test)))]
mod outbox;
#[cfg(feature = "suites")]
mod poll;
#[cfg(feature = "suites")]
pub mod proxy;
#[cfg(all(feature = "suites", not(test)))]
mod relay;
#[cfg(all(feature = "suites", not(test)))]
mod store;
#[cfg(feature = "suites")]
mod support;
#[cfg(feature = "suites")]
pub mod trial;
