//! A short `cargo xtask soak` on RabbitMQ: each fault a few times. Needs PostgreSQL and RabbitMQ installed.

use aftercommit_end_to_end::soak_process::run;

#[tokio::test]
async fn messages_are_applied_once_or_dead_lettered_despite_faults() {
    run(env!("CARGO_BIN_EXE_soak"), "--product rabbitmq --minutes 0.25 --seed 3").await;
}
