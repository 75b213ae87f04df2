//! A short `cargo xtask soak` on Kafka: each fault a few times, with committed offsets monitored. Needs PostgreSQL,
//! Kafka and Python's `confluent_kafka` installed.

use std::time::Duration;

use aftercommit_integration_tests::soak::{Plan, Product, run};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn messages_are_applied_once_in_order_before_their_offsets_commit() {
    let program = env!("CARGO_BIN_EXE_soak").into();
    run(Plan { product: Product::Kafka, faults: Duration::from_secs(15), messages: 4_000, seed: 3, program })
        .await;
}
