//! A short `cargo xtask soak`: each fault a few times. Needs PostgreSQL, Pulsar and `pulsar-client` installed.

use std::time::Duration;

use aftercommit_integration_tests::soak::{Plan, Product, run};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn messages_are_applied_once_in_order_and_the_backlog_empties() {
    let program = env!("CARGO_BIN_EXE_soak").into();
    run(Plan {
        product: Product::Pulsar,
        faults: Duration::from_secs(15),
        messages: 3_000,
        seed: 3,
        program,
    })
    .await;
}
