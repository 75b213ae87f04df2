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
//! | [`store`] | Tests for an [`InboxStore`](aftercommit_inbox::InboxStore) |
//! | [`outbox`] | Tests for an [`OutboxStore`](aftercommit_outbox::OutboxStore) |
//! | [`inbox`] | Tests for the consumer on a broker and a database |
//! | [`relay`] | Tests for the relay on a broker and a database |
//! | [`trial`] | The test type and its runner |
//! | [`faults`] | Decorators that inject a fault at a chosen call |
//! | [`proxy`] | A TCP proxy that cuts, stalls or delays connections |
//! | [`poll`] | Pacing for loops that poll a server |
//!
//! Every module except [`faults`] needs the default feature `suites`.

// The suites without unit tests are left out of that build, because they take most of the time to compile.
#![cfg_attr(test, allow(unused, reason = "the omitted suites use the rest"))]

#[cfg(feature = "suites")]
pub mod broker;
#[cfg(feature = "suites")]
mod case;
pub mod faults;
#[cfg(all(feature = "suites", not(test)))]
pub mod inbox;
#[cfg(all(feature = "suites", not(test)))]
pub mod outbox;
#[cfg(feature = "suites")]
pub mod poll;
#[cfg(feature = "suites")]
pub mod proxy;
#[cfg(all(feature = "suites", not(test)))]
pub mod relay;
#[cfg(all(feature = "suites", not(test)))]
pub mod store;
#[cfg(feature = "suites")]
mod support;
#[cfg(feature = "suites")]
pub mod trial;
