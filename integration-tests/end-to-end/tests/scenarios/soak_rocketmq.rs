//! A short `cargo xtask soak`: consumer kills, a broker kill and a 60 s outage. Needs PostgreSQL and RocketMQ installed.

use aftercommit_end_to_end::soak_process::run;

#[tokio::test]
async fn twenty_thousand_messages_are_each_applied_once_or_dead_lettered() {
    run(env!("CARGO_BIN_EXE_soak"), "--product rocketmq --minutes 0.01 --messages 20000 --seed 3").await;
}
