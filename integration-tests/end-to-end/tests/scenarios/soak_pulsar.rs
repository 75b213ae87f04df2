//! A short `cargo xtask soak`: each fault a few times. Needs PostgreSQL, Pulsar and `pulsar-client` installed.

use aftercommit_end_to_end::soak_process::run;

#[tokio::test]
async fn messages_are_applied_once_in_order_and_the_backlog_empties() {
    run(env!("CARGO_BIN_EXE_soak"), "--product pulsar --minutes 0.25 --messages 3000 --seed 3").await;
}
