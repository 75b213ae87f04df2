//! The broker suite on private RocketMQ nodes.
#![allow(clippy::unwrap_used, clippy::expect_used, clippy::panic, reason = "tests fail by panicking")]

use std::process::ExitCode;
use std::sync::Arc;

use aftercommit_conformance::broker::{self, BrokerFixture};
use aftercommit_conformance::trial::{self, Trial};
use test_support::rocketmq::Fixture;

/// The other tests may receive past an unsettled message of their queue, which a FIFO topic does not allow.
const FIFO: [&str; 4] =
    ["order_holds", "graceful_shutdowns", "keys_are_byte_exact", "envelope_survives_a_round_trip"];

fn main() -> ExitCode {
    let fifo = suite(Fixture { is_fifo: true, ..Fixture::default() });
    let fifo = fifo.filter(|trial| FIFO.iter().any(|name| trial.name().contains(name)));
    let cluster = suite(Fixture { is_cluster_mode: true, ..Fixture::default() });
    let trials = suite(Fixture::default())
        .chain(fifo.map(|trial| trial.under("fifo")))
        .chain(cluster.map(|trial| trial.under("cluster_mode")));
    trial::main(trials.collect(), trial::runtime)
}

fn suite(fixture: Fixture) -> impl Iterator<Item = Trial> {
    let fixture: Arc<dyn BrokerFixture> = Arc::new(fixture);
    broker::trials(&fixture).into_iter()
}
