//! Reads the assigned partitions, and detects those that cannot be read.

pub(super) mod corrupt;
mod gaps;
pub(super) mod monitor;
mod observed;
pub(super) mod queues;
mod read_ahead;
mod reader;
mod state;
