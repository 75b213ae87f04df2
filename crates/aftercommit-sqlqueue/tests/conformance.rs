//! The broker conformance suite on a queue in an SQLite file.

use std::process::ExitCode;
use std::sync::Arc;

use aftercommit_conformance::broker::{self, BrokerFixture};
use aftercommit_conformance::trial;
use test_support::sqlqueue;

fn main() -> ExitCode {
    let fixture: Arc<dyn BrokerFixture> = Arc::new(sqlqueue::Fixture);
    broker::main(&fixture, trial::runtime)
}
