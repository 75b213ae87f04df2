//! Benchmarks of aftercommit against hand-written loops.
//!
//! Every figure is a **ratio within one run**: aftercommit and its baseline alternate on the same servers, and the
//! result is the median of the rounds' ratios. The baselines ([`plain`]) use only the broker and database clients.

mod app;
mod cells;
mod child;
mod error;
mod fixture;
mod ledger;
mod meter;
mod metered;
mod mysql;
mod options;
mod payload;
pub mod plain;
mod process;
mod progress;
mod proxy;
mod queue;
mod relay;
mod report;
mod rounds;
mod target;

pub use cells::run;
pub use child::{Work, consume};
pub use error::{Error, Result};
pub use meter::Meter;
pub use options::{Cell, Invocation, Options, Subject};
pub use report::{Figure, Report, Row, Unit, Verdict, regenerate};
pub use target::{Product, Target};
