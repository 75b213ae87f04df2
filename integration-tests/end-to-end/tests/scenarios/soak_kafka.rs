//! A short `cargo xtask soak` on Kafka: each fault a few times, with committed offsets monitored. Needs PostgreSQL,
//! Kafka and Python's `confluent_kafka` installed.

use aftercommit_end_to_end::soak_process::run;

#[tokio::test]
async fn messages_are_applied_once_in_order_before_their_offsets_commit() {
    run(env!("CARGO_BIN_EXE_soak"), "--product kafka --minutes 0.25 --messages 4000 --seed 3").await;
}
