//! Crashes a replay of two out of four dead letters at every step. Nothing is lost, and a second run completes it.

use std::collections::BTreeSet;
use std::sync::Arc;

use aftercommit::inbox::dead_letters::{DeadLetterFilter, Outcome};
use aftercommit::memory::{MemoryBroker, Time};
use aftercommit::{Broker, DeadLetters, FailureClass};
use aftercommit_conformance::driver::faults::{Fault, FaultyBroker, Point, Script};

use crate::fixture::{DEAD, QUEUE, broker, dead_letter_all, ids, one_at_a_time, replay_each, subscription};
use crate::offsets::with_offsets;

const ALL: [&str; 4] = ["keep-1", "a", "keep-2", "b"];

/// How the broker stores acknowledgements.
type Wrapper = fn(MemoryBroker) -> Arc<dyn Broker>;

const WRAPPERS: [Wrapper; 2] = [|broker| Arc::new(broker), with_offsets];

async fn server() -> MemoryBroker {
    let server = broker(Time::Virtual).await;
    dead_letter_all(&server, &ALL).await;
    server
}

fn poison() -> DeadLetterFilter {
    DeadLetterFilter::new().class(FailureClass::Poison)
}

async fn replay(broker: Arc<dyn Broker>) {
    DeadLetters::new(broker, subscription()).run(&poison(), &one_at_a_time(), |_, _, _| {}).await.unwrap();
}

/// Replays in a process that dies at the script's crash, or after the run.
async fn replay_until_fault(process: MemoryBroker, wrap: Wrapper, script: &Script) {
    let faulty = FaultyBroker::new(wrap(process.clone()), script.clone());
    let dead_letters = DeadLetters::new(Arc::new(faulty), subscription());
    let filter = poison();
    let bulk = one_at_a_time();
    tokio::select! {
        // The last responses arrive after all the work is done.
        _ = dead_letters.run(&filter, &bulk, |_, _, _| {}) => {}
        _ = script.crashed() => {}
    }
    process.abandon();
}

async fn trace(wrap: Wrapper) -> Vec<Point> {
    let server = server().await;
    let script = Script::record();
    replay(Arc::new(FaultyBroker::new(wrap(server.connect()), script.clone()))).await;
    assert_eq!(ids(&server, QUEUE).await, ["a", "b"]);
    assert_eq!(ids(&server, DEAD).await, ["keep-1", "keep-2"]);
    script.trace()
}

#[tokio::test(start_paused = true)]
async fn replay_interrupted_at_any_step_completes_on_the_next_run() {
    for wrap in WRAPPERS {
        for point in trace(wrap).await {
            for fault in [Fault::Crash, Fault::Fail, Fault::LoseAnswer] {
                let server = server().await;
                let script = Script::record().with(point.number, fault);
                replay_until_fault(server.connect(), wrap, &script).await;
                let names = |ids: Vec<String>| ids.into_iter().collect::<BTreeSet<_>>();
                let stored = [ids(&server, QUEUE).await, ids(&server, DEAD).await].concat();
                assert!(
                    script.has_fired() && names(stored) == ALL.map(str::to_owned).into(),
                    "{point:?} {fault:?}"
                );
                replay(wrap(server.connect())).await;
                let (queue, dead) = (ids(&server, QUEUE).await, ids(&server, DEAD).await);
                // A fault can duplicate one of them.
                assert!(queue.len() + dead.len() <= ALL.len() + 1, "{point:?} {fault:?}: {queue:?} {dead:?}");
                assert_eq!(names(queue), ["a", "b"].map(str::to_owned).into(), "{point:?} {fault:?}");
                assert_eq!(
                    names(dead),
                    ["keep-1", "keep-2"].map(str::to_owned).into(),
                    "{point:?} {fault:?}"
                );
            }
        }
    }
}

/// Skipped dead letters are read only once, and new ones wait for the next run.
#[tokio::test(start_paused = true)]
async fn replay_with_offsets_terminates_despite_new_dead_letters() {
    let server = server().await;
    let dead_letters = DeadLetters::new(with_offsets(server.connect()), subscription());
    let add_late = async |_| dead_letter_all(&server, &["late"]).await;
    let outcomes = replay_each(&dead_letters, &poison(), add_late).await;
    assert!(matches!(outcomes[..], [Outcome::Replayed, Outcome::Replayed]), "{outcomes:?}");
    assert_eq!(ids(&server, DEAD).await, ["keep-1", "keep-2", "late", "late"]);
}
