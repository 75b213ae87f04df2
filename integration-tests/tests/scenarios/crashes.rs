//! Injects a crash, an error and a lost response at every point of a recorded run (in-memory broker, SQLite). A second
//! consumer must finish the work, with one effect per id and no loss.

mod life;
mod world;

use std::collections::BTreeMap;

use aftercommit_conformance::faults::{Fault, Point, Script, Seam, Side};

use life::{End, exec};
use world::World;

const SEAMS: [Seam; 10] = [
    Seam::Recv,
    Seam::Begin,
    Seam::Claim,
    Seam::Handle,
    Seam::LastStatement,
    Seam::Commit,
    Seam::Ack,
    Seam::GiveBack,
    Seam::Publish,
    Seam::Close,
];

#[test]
fn crash_at_every_point_one_message_per_transaction() {
    everywhere(Fault::Crash, 1);
}

#[test]
fn crash_at_every_point_many_messages_per_transaction() {
    everywhere(Fault::Crash, 20);
}

#[test]
fn error_at_every_point_one_message_per_transaction() {
    everywhere(Fault::Fail, 1);
}

#[test]
fn error_at_every_point_many_messages_per_transaction() {
    everywhere(Fault::Fail, 20);
}

#[test]
fn lost_answer_at_every_point_one_message_per_transaction() {
    everywhere(Fault::LoseAnswer, 1);
}

#[test]
fn lost_answer_at_every_point_many_messages_per_transaction() {
    everywhere(Fault::LoseAnswer, 20);
}

/// Records a clean run, then repeats it with the fault at each of its points.
fn everywhere(fault: Fault, batch: usize) {
    let clean = Script::record();
    let world = World::new();
    assert_eq!(exec(&world, &clean, batch), End::Drained, "the clean run");
    world.check("the clean run");
    let points = clean.trace().len();
    let mut reached: BTreeMap<(Seam, Side), usize> = BTreeMap::new();
    let mut beyond = 0;
    for number in 0..points {
        // Runs vary slightly, so this one may end before the point.
        match twice(&Script::record().with(number, fault), fault, batch, |script| {
            script.trace().get(number).copied()
        }) {
            Some(point) => *reached.entry((point.seam, point.side)).or_default() += 1,
            None => beyond += 1,
        }
    }
    // Covers the final points of runs that are longer than the recorded one.
    for (seam, side) in SEAMS.into_iter().flat_map(|seam| [(seam, Side::Before), (seam, Side::After)]) {
        let first = |point: &Point| (point.seam, point.side) == (seam, side);
        let script = Script::record().at(seam, side, 0, fault);
        let hit = twice(&script, fault, batch, |script| script.trace().into_iter().find(first));
        assert!(hit.is_some(), "the run never reached {side:?} {seam:?}");
        *reached.entry((seam, side)).or_default() += 1;
    }
    println!(
        "{fault:?}, batches of {batch}: {points} points, {beyond} not reached; faults by seam: {reached:?}"
    );
    assert!(beyond * 10 <= points, "{beyond} of {points} points were not reached");
}

/// Runs with the fault, then without. Returns the point of the fault, if it was reached.
fn twice(
    script: &Script,
    fault: Fault,
    batch: usize,
    hit: impl Fn(&Script) -> Option<Point>,
) -> Option<Point> {
    let world = World::new();
    let end = exec(&world, script, batch);
    let hit = hit(script);
    let context = format!("{fault:?} at {hit:?} ({end:?})");
    assert_eq!(end == End::Crashed, fault == Fault::Crash && hit.is_some(), "{context}");
    assert_eq!(exec(&world, &Script::record(), batch), End::Drained, "the restart after {context}");
    world.check(&context);
    hit
}
