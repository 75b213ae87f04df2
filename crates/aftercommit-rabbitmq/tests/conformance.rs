//! The broker suite on a private RabbitMQ node, for both types of queues.
#![allow(clippy::unwrap_used, clippy::expect_used, clippy::panic, reason = "tests fail by panicking")]

use std::process::ExitCode;
use std::sync::Arc;

use aftercommit_conformance::broker::{self, BrokerFixture};
use aftercommit_conformance::trial;
use aftercommit_rabbitmq::QueueType;

fn main() -> ExitCode {
    let trials = [("quorum", QueueType::Quorum), ("classic", QueueType::Classic)]
        .into_iter()
        .flat_map(|(name, queue_type)| {
            let fixture: Arc<dyn BrokerFixture> = Arc::new(test_support::rabbitmq::Fixture { queue_type });
            broker::trials(&fixture).into_iter().map(move |trial| trial.under(name))
        })
        .collect();
    trial::main(trials, trial::runtime)
}
