//! A short `cargo xtask soak`: consumer kills, a broker kill and a 60 s outage. Needs PostgreSQL and RocketMQ installed.

use std::time::Duration;

use aftercommit_integration_tests::soak::{Plan, Product, run};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn twenty_thousand_messages_are_each_applied_once_or_dead_lettered() {
    let program = env!("CARGO_BIN_EXE_soak").into();
    run(Plan { product: Product::RocketMq, faults: Duration::ZERO, messages: 20_000, seed: 3, program })
        .await;
}
