//! A relay that kills or freezes itself at a given step.
//!
//! `mortal POSTGRES-URL SCHEMA BROKER-URL [killed|frozen STEP]`. A frozen relay resumes on SIGCONT, finishes its batch
//! and exits successfully. Without a step it runs until it is killed.
#![allow(clippy::unwrap_used, clippy::expect_used, clippy::panic, reason = "test programs fail by panicking")]

use std::sync::Arc;
use std::time::Duration;

use aftercommit_conformance::faults::{Fault, FaultyBroker, FaultyOutbox, Script, Seam, Side};
use aftercommit_integration_tests::database::Database;
use aftercommit_integration_tests::until::{PATIENCE, until_true};
use aftercommit_integration_tests::{mortal, products};
use rustix::process::{Signal, getpid, kill_process};

/// The step is the first claim, its second publish (with others in flight), or its status update.
fn at(step: &str, fault: Fault) -> Script {
    let (seam, side, nth) = match step {
        "claimed" => (Seam::Claim, Side::After, 0),
        "publishing" => (Seam::Publish, Side::After, 1),
        "published" => (Seam::Complete, Side::Before, 0),
        "marked" => (Seam::Complete, Side::After, 0),
        other => panic!("no such step: {other}"),
    };
    Script::record().at(seam, side, nth, fault)
}

#[tokio::main]
async fn main() {
    let arguments: Vec<String> = std::env::args().skip(1).collect();
    let (targets, end) = arguments.split_at(arguments.len().min(3));
    let [postgres, schema, broker] = targets else { panic!("mortal POSTGRES-URL SCHEMA BROKER-URL …") };
    let is_killed = end.first().is_some_and(|end| end == "killed");
    let script = match end {
        [] => Script::record(),
        [_, step] => at(step, if is_killed { Fault::Crash } else { Fault::Delay }),
        _ => panic!("… killed|frozen STEP"),
    };
    let broker = FaultyBroker::new(products::connect(broker).await.unwrap(), script.clone());
    let outbox = FaultyOutbox::new(Database::existing(postgres, schema).inbox().outbox(), script.clone());
    let (relay, broker) = (mortal::relay(outbox), Arc::new(broker));
    if end.is_empty() {
        // The default interval, because the test measures the cost of polling.
        let running = relay.poll_every(Duration::from_millis(250)).start(broker).await.unwrap();
        return running.ended().await.unwrap();
    }
    let running = relay.start(broker).await.unwrap();
    if is_killed {
        script.crashed().await;
        // Like the OOM killer: nothing is flushed, closed or logged.
        kill_process(getpid(), Signal::KILL).unwrap();
    }
    script.delayed().await;
    kill_process(getpid(), Signal::STOP).unwrap();
    script.release();
    let writes =
        || script.trace().iter().any(|point| (point.seam, point.side) == (Seam::Complete, Side::After));
    until_true("the relay records its results", PATIENCE, writes).await;
    running.shut_down();
    running.ended().await.unwrap();
}
