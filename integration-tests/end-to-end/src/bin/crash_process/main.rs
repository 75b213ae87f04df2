//! A consumer or relay process that crashes, for a test to restart.
//!
//! `crash_process MODE POSTGRES-URL SCHEMA BROKER-URL ARGUMENT…`. Each mode's module documents its arguments.
#![allow(clippy::unwrap_used, clippy::expect_used, clippy::panic, reason = "test programs fail by panicking")]

mod aborting_consumer;
mod consumer;
mod relay;

use aftercommit_end_to_end::database::Database;
use rustix::process::{Signal, getpid, kill_process};

#[tokio::main]
async fn main() {
    let arguments: Vec<String> = std::env::args().skip(1).collect();
    let arguments: Vec<&str> = arguments.iter().map(String::as_str).collect();
    let [mode, postgres, schema, url, ref rest @ ..] = arguments[..] else {
        panic!("usage: crash_process MODE POSTGRES-URL SCHEMA BROKER-URL ARGUMENT…");
    };
    let inbox = Database::existing(postgres, schema).inbox();
    match (mode, rest) {
        ("aborting-consumer", [source]) => aborting_consumer::run(inbox, url, source).await,
        ("consumer", [source, seam]) => consumer::run(inbox, url, source, seam).await,
        ("relay", fault) => relay::run(inbox.outbox(), url, fault).await,
        _ => panic!("unknown mode or wrong arguments: {mode} {rest:?}"),
    }
}

/// Like the OOM killer: nothing is flushed, closed or logged.
async fn kill_self() {
    kill_process(getpid(), Signal::KILL).unwrap();
    std::future::pending().await
}
