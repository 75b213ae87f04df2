//! A short `cargo xtask soak` on RabbitMQ: each fault a few times. Needs PostgreSQL and RabbitMQ installed.

use std::time::Duration;

use aftercommit_integration_tests::soak::{Plan, Product, run};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn everything_published_is_applied_once_or_parked_over_kills_and_outages() {
    let program = env!("CARGO_BIN_EXE_soak").into();
    run(Plan { product: Product::RabbitMq, faults: Duration::from_secs(15), messages: 0, seed: 3, program })
        .await;
}
