//! A short `cargo xtask soak --services`: each fault at least once. Needs PostgreSQL and RabbitMQ installed.

use aftercommit_end_to_end::soak_process::run;

#[tokio::test]
async fn each_order_has_one_decision_and_one_answer() {
    run(env!("CARGO_BIN_EXE_soak"), "--product rabbitmq --services --minutes 0.25 --orders 300 --seed 3")
        .await;
}
