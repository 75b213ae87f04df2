//! Injects a crash, an error and a lost response at every point of a recorded run (in-memory broker, SQLite). A second
//! consumer must finish the work, with one effect per id and no loss.

mod fixture;

use std::collections::BTreeMap;

use aftercommit_conformance::driver::faults::{Fault, Point, Script, Seam, Side};
use aftercommit_core::FailureStorage;
use aftercommit_end_to_end::crash_harness::RunEnd;

use fixture::Fixture;

const SEAMS: [Seam; 8] = [
    Seam::Recv,
    Seam::Begin,
    Seam::Claim,
    Seam::Handle,
    Seam::LastStatement,
    Seam::Commit,
    Seam::Ack,
    Seam::Close,
];

const AT_BROKER: &[Seam] = &[Seam::GiveBack, Seam::Publish];
const IN_DATABASE: &[Seam] = &[Seam::StoreFailure, Seam::LeaseRows, Seam::RemoveRows];

macro_rules! with_both_storages {
    ($($name:ident: $fault:ident, $batch:literal;)*) => {$(
        mod $name {
            use super::*;

            #[test]
            fn at_broker() {
                inject_at_every_point(FailureStorage::Broker, AT_BROKER, Fault::$fault, $batch);
            }

            #[test]
            fn in_database() {
                inject_at_every_point(FailureStorage::Database, IN_DATABASE, Fault::$fault, $batch);
            }
        }
    )*};
}

with_both_storages! {
    crash_at_every_point_one_message_per_transaction: Crash, 1;
    crash_at_every_point_many_messages_per_transaction: Crash, 20;
    error_at_every_point_one_message_per_transaction: Fail, 1;
    error_at_every_point_many_messages_per_transaction: Fail, 20;
    lost_response_at_every_point_one_message_per_transaction: LoseAnswer, 1;
    lost_response_at_every_point_many_messages_per_transaction: LoseAnswer, 20;
}

/// Records a clean run, then repeats it with the fault at each of its points.
fn inject_at_every_point(failures: FailureStorage, on_failure: &[Seam], fault: Fault, batch: usize) {
    let clean = Script::record();
    let fixture = Fixture::new(failures);
    assert_eq!(fixture.run(&clean, batch), RunEnd::Drained, "the clean run");
    fixture.check("the clean run");
    let points = clean.trace().len();
    let mut reached: BTreeMap<(Seam, Side), usize> = BTreeMap::new();
    let mut unreached = 0;
    for number in 0..points {
        // Runs vary slightly, so this one may end before the point.
        match run_and_restart(failures, &Script::record().with(number, fault), fault, batch, |script| {
            script.trace().get(number).copied()
        }) {
            Some(point) => *reached.entry((point.seam, point.side)).or_default() += 1,
            None => unreached += 1,
        }
    }
    // Covers the final points of runs that are longer than the recorded one.
    for (seam, side) in
        SEAMS.iter().chain(on_failure).flat_map(|&seam| [(seam, Side::Before), (seam, Side::After)])
    {
        let first = |point: &Point| (point.seam, point.side) == (seam, side);
        let script = Script::record().at(seam, side, 0, fault);
        let hit =
            run_and_restart(failures, &script, fault, batch, |script| script.trace().into_iter().find(first));
        assert!(hit.is_some(), "the run never reached {side:?} {seam:?}");
        *reached.entry((seam, side)).or_default() += 1;
    }
    println!(
        "{fault:?}, batches of {batch}: {points} points, {unreached} not reached; faults by seam: {reached:?}"
    );
    assert!(unreached * 10 <= points, "{unreached} of {points} points were not reached");
}

/// Runs with the fault, then without. Returns the point of the fault, if it was reached.
fn run_and_restart(
    failures: FailureStorage,
    script: &Script,
    fault: Fault,
    batch: usize,
    hit: impl Fn(&Script) -> Option<Point>,
) -> Option<Point> {
    let fixture = Fixture::new(failures);
    let end = fixture.run(script, batch);
    let hit = hit(script);
    let context = format!("{fault:?} at {hit:?} ({end:?})");
    assert_eq!(end == RunEnd::Crashed, fault == Fault::Crash && hit.is_some(), "{context}");
    assert_eq!(fixture.run(&Script::record(), batch), RunEnd::Drained, "the restart after {context}");
    fixture.check(&context);
    hit
}
