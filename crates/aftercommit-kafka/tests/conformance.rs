//! The broker suite on a private Kafka node.
#![allow(clippy::unwrap_used, clippy::expect_used, clippy::panic, reason = "tests fail by panicking")]

use std::process::ExitCode;
use std::sync::Arc;

use aftercommit_conformance::broker::{self, BrokerFixture};
use aftercommit_conformance::trial;

fn main() -> ExitCode {
    let fixture: Arc<dyn BrokerFixture> = Arc::new(test_support::kafka::Fixture::default());
    broker::main(&fixture, trial::runtime)
}
