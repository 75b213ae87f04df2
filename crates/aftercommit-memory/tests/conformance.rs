//! Runs the broker conformance suite against the in-memory broker, with each distribution.

use std::process::ExitCode;
use std::sync::Arc;

use aftercommit_conformance::broker::{self, BrokerFixture};
use aftercommit_conformance::trial;
use aftercommit_memory::driver::Distribution;
use test_support::memory;

fn main() -> ExitCode {
    let suite = |distribution| {
        let fixture = memory::Fixture { distribution, ..memory::Fixture::default() };
        broker::trials(&(Arc::new(fixture) as Arc<dyn BrokerFixture>)).into_iter()
    };
    let trials = suite(Distribution::Competing)
        .chain(suite(Distribution::SingleActive).map(|trial| trial.under("single_active")))
        .chain(suite(Distribution::Partitioned(3)).map(|trial| trial.under("partitioned")));
    trial::main(trials.collect(), memory::runtime)
}
