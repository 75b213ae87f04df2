//! A short `cargo xtask soak --services` on Kafka: each fault at least once. Needs PostgreSQL and Kafka installed.

use std::time::Duration;

use aftercommit_integration_tests::soak::{Plan, Product, services};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn each_order_has_one_decision_in_sequence_and_one_answer() {
    let program = env!("CARGO_BIN_EXE_soak").into();
    let faults = Duration::from_secs(15);
    services::run(Plan { product: Product::Kafka, faults, messages: 300, seed: 3, program }).await;
}
