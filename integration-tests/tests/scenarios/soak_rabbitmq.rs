//! A short `cargo xtask soak` on RabbitMQ: each fault a few times. Needs PostgreSQL and RabbitMQ installed.

use std::time::Duration;

use aftercommit_integration_tests::soak::{Plan, Product, run};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn messages_are_applied_once_or_dead_lettered_despite_faults() {
    let program = env!("CARGO_BIN_EXE_soak").into();
    run(Plan { product: Product::RabbitMq, faults: Duration::from_secs(15), messages: 0, seed: 3, program })
        .await;
}
