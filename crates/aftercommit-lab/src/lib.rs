//! Crash experiments: producer and consumer run as processes of their own against a real product, a fault is injected,
//! they are started again, and what is then in database and queue is compared with what must be.
//!
//! - [`Experiment`] runs `consumer-crash` or `lease-takeover`, with the real consumer or with one of the [`Counter`]-experiments that must
//!   fail, and answers with every [`LogLine`] and an evidence [`Card`].
//! - [`Demo`] runs a thousand orders through four crashes.
//! - [`role`] is what the program does when a run starts it as one of its processes.
//!
//! Each run has a queue and an exchange, or a topic and a group, and a schema or file of its own, which are removed
//! afterwards, also when the run is interrupted.

mod archive;
mod assertion;
mod broker;
mod card;
mod consumer_crash;
mod context;
mod counter;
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
pub use error::LabError;
pub use experiment::{Experiment, Report};
pub use line::{KEYS, LogLine};
pub use program::{Component, Program};
pub use resource::word;
pub use role::run as role;
pub use urls::{broker_of, database_of, lasting_broker_of};
pub use watch::Watch;
