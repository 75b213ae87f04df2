//! Crash experiments for aftercommit.
//!
//! An experiment runs producer and consumers as separate processes against a real broker and database, injects a fault,
//! restarts the consumer, and checks the resulting rows and queue depth.
//!
//! - [`Experiment`] runs `consumer-crash`, `lease-takeover` or `relay-crash`, with aftercommit or with a common defect
//!   (a [`Counter`]-experiment). It returns every [`LogLine`] and an evidence [`Card`].
//! - [`Demo`] sends a thousand orders through four crashes.
//! - [`role`] is the entry point of the child processes.
//!
//! Each run creates its own queue or topic and its own schema, database or file, and deletes them afterwards, even if
//! interrupted.

mod archive;
mod assertion;
mod broker;
mod card;
mod consumer_crash;
mod context;
mod counter;
mod crash_trigger;
mod database;
mod demo;
mod error;
mod experiment;
mod harness;
mod lease_takeover;
mod line;
mod order;
mod plan;
mod process;
mod program;
mod relay_crash;
mod resource;
mod role;
mod tally;
mod urls;
mod watch;

pub use archive::Archive;
pub use assertion::Assertion;
pub use card::{Card, Components, ExitCodes, Verdict};
pub use counter::Counter;
pub use demo::{Demo, Figures};
pub use experiment::{Experiment, Report};
pub use line::{KEYS, LogLine};
pub use program::{Component, Program};
pub use role::run as role;
pub use urls::{broker_of, database_of};
pub use watch::Watch;
