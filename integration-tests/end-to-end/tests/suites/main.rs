//! Tests that are generated at run time, most of them once per broker.
//!
//! `cargo xtask test` runs each top-level group in a process of its own.
#![allow(clippy::unwrap_used, clippy::expect_used, clippy::panic, reason = "tests fail by panicking")]

#[macro_use]
mod support;

mod crash_points;
mod failures;
mod kafka_cases;
mod manual_replay;
mod outage;
mod pairs;
mod pulsar_cases;
mod read_only_users;
mod relay_crashes;
mod rocketmq_cases;
mod setup;

use std::process::ExitCode;

use aftercommit_conformance::trial;

fn main() -> ExitCode {
    let groups = [
        ("crash_points", crash_points::trials()),
        ("failures", failures::trials()),
        ("manual_replay", manual_replay::trials()),
        ("kafka_cases", kafka_cases::trials()),
        ("relay_crashes", relay_crashes::trials()),
        ("outage", outage::trials()),
        ("pulsar_cases", pulsar_cases::trials()),
        ("read_only_users", read_only_users::trials()),
        ("rocketmq_cases", rocketmq_cases::trials()),
    ];
    let others = groups.into_iter().flat_map(|(name, trials)| support::under(name, trials));
    trial::main(pairs::trials().chain(others).collect(), trial::runtime)
}
