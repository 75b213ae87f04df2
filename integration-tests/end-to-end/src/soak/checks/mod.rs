//! The checks behind the soaks' verdicts. They need only `std`, so their tests are a target of their own.
#![cfg_attr(test, allow(dead_code, clippy::expect_used, reason = "only part of the program, which panics"))]

pub(crate) mod arrivals;
pub(crate) mod final_state;
pub(crate) mod history;
pub(crate) mod offsets;
