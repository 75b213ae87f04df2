//! Tests that are generated at run time, most of them once per broker.
//!
//! `cargo xtask test` runs each top-level group in a process of its own.
#![allow(clippy::unwrap_used, clippy::expect_used, clippy::panic, reason = "tests fail by panicking")]

#[macro_use]
mod support;

mod crash_points;
mod failures;
mod fixtures;
mod kafka_cases;
mod manual_replay;
mod outage;
mod pulsar_cases;
mod read_only_users;
mod relay_crashes;
mod rocketmq_cases;

use std::process::ExitCode;
use std::sync::Arc;

use aftercommit_conformance::broker::BrokerFixture;
use aftercommit_conformance::trial::{self, Trial};
use aftercommit_integration_tests::suites::{self, under};
use aftercommit_integration_tests::until::TIMEOUT;
use aftercommit_rabbitmq::QueueType;

use fixtures::{kafka, memory, pulsar, rabbitmq, rocketmq, sqlqueue};

fn main() -> ExitCode {
    let rabbitmq = |queue_type| -> Arc<dyn BrokerFixture> { Arc::new(rabbitmq::Fixture { queue_type }) };
    let memory: Arc<dyn BrokerFixture> =
        Arc::new(memory::Fixture { timeout: TIMEOUT, ..memory::Fixture::default() });
    let groups = [
        ("on_memory", suites::trials(&memory, &memory)),
        ("on_memory", suites::with_plain_transactions(&memory)),
        ("on_sqlqueue", inbox_and_relay(sqlqueue::Fixture)),
        ("on_rabbitmq", suites::trials(&rabbitmq(QueueType::Quorum), &rabbitmq(QueueType::Classic))),
        ("on_kafka", inbox_and_relay(kafka::Fixture::default())),
        ("on_pulsar", inbox_and_relay(pulsar::Fixture::default())),
        ("on_rocketmq", inbox_and_relay(rocketmq::Fixture::default())),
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
    trial::main(groups.into_iter().flat_map(|(name, trials)| under(name, trials)).collect(), trial::runtime)
}

fn inbox_and_relay(broker: impl BrokerFixture) -> Vec<Trial> {
    let broker: Arc<dyn BrokerFixture> = Arc::new(broker);
    suites::trials(&broker, &broker)
}
