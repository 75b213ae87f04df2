//! Benchmarks of aftercommit against hand-written loops.
//!
//! Every figure is a **ratio measured in one run**: aftercommit and its baseline take turns on the
//! same servers, round after round, and the median of the rounds' ratios counts. The baselines
//! ([`plain`]) use the bare clients and none of our crates.

mod arena;
mod cells;
mod child;
mod error;
mod ledger;
mod meter;
mod options;
mod ours;
mod payload;
mod place;
pub mod plain;
mod process;
mod queue;
mod relay;
mod report;
mod rounds;
mod watched;

pub use cells::run;
pub use child::consume;
pub use error::{Error, Result};
pub use meter::Meter;
pub use options::{Call, Cell, Options, Subject};
pub use place::{Place, Product};
pub use report::{Figure, Report, Row, Standing};
