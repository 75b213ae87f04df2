//! `relay … [killed|frozen STEP]`: a relay that kills or freezes itself at a step.
//!
//! A frozen relay resumes on SIGCONT, finishes its batch and exits successfully. Without a step it runs until it is killed.

use std::sync::Arc;
use std::time::Duration;

use aftercommit_conformance::driver::faults::{Fault, FaultyBroker, FaultyOutbox, Script, Seam, Side};
use aftercommit_end_to_end::until::{TIMEOUT, until_true};
use aftercommit_end_to_end::{crash_process, products};
use aftercommit_sql::PgOutbox;
use rustix::process::{Signal, getpid, kill_process};

/// The step is the first claim, its second publish (with others in flight), or its status update.
fn script_at(step: &str, fault: Fault) -> Script {
    let (seam, side, nth) = match step {
        "claimed" => (Seam::Claim, Side::After, 0),
        "publishing" => (Seam::Publish, Side::After, 1),
        "published" => (Seam::Complete, Side::Before, 0),
        "marked" => (Seam::Complete, Side::After, 0),
        other => panic!("no such step: {other}"),
    };
    Script::record().at(seam, side, nth, fault)
}

pub(crate) async fn run(outbox: PgOutbox, url: &str, fault: &[&str]) {
    let is_killed = fault.first() == Some(&"killed");
    let script = match fault {
        [] => Script::record(),
        [_, step] => script_at(step, if is_killed { Fault::Crash } else { Fault::Delay }),
        _ => panic!("expected killed|frozen STEP"),
    };
    let broker = FaultyBroker::new(products::connect(url).await.unwrap(), script.clone());
    let outbox = FaultyOutbox::new(outbox, script.clone());
    let (relay, broker) = (crash_process::relay(outbox), Arc::new(broker));
    if fault.is_empty() {
        // The default interval, because the test measures the cost of polling.
        let running = relay.poll_every(Duration::from_millis(250)).start(broker).await.unwrap();
        return running.ended().await.unwrap();
    }
    let running = relay.start(broker).await.unwrap();
    if is_killed {
        script.crashed().await;
        super::kill_self().await;
    }
    script.delayed().await;
    kill_process(getpid(), Signal::STOP).unwrap();
    script.release();
    let writes =
        || script.trace().iter().any(|point| (point.seam, point.side) == (Seam::Complete, Side::After));
    until_true("the relay records its results", TIMEOUT, writes).await;
    running.until(async {}).await.unwrap();
}
