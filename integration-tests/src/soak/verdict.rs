//! The checks that run after the last fault.

use std::collections::BTreeSet;
use std::time::Duration;

use tokio::time::{Instant, sleep};

use super::fleet::Fleet;
use super::history::{self, Finding};
use super::load::{self, Load};
use super::world::World;
use crate::database::Database;
use crate::until::until;

/// The longest time without progress, and the timeout of each final step.
pub(super) const PATIENCE: Duration = Duration::from_secs(120);

pub(super) async fn check(world: &World, fleet: &Fleet, load: &Load) {
    let applied: Vec<_> = load.ids(false).collect();
    println!("soak: logs of the consumers while it runs: {}", fleet.logs().display());
    let start = Instant::now();
    drains(fleet, applied.len(), || world.applied()).await;
    world.db.has_one_effect_each(&applied, PATIENCE).await;
    println!("soak: all applied after {:.1?}", start.elapsed());
    until("nothing is left to consume", PATIENCE, || async {
        fleet.check_running().await;
        world.subject.is_drained().await
    })
    .await;
    println!("soak: nothing is left after {:.1?}", start.elapsed());
    fleet.stop().await;
    // The shutdown must not have applied anything twice.
    world.db.has_one_effect_each(&applied, Duration::from_secs(1)).await;
    world.db.nothing_is_idle_in_a_transaction().await;
    has_no_deadlocks(&world.db).await;

    let wanted: BTreeSet<_> = load.ids(true).collect();
    for (name, parked) in world.subject.letters().await {
        let missing: Vec<_> = wanted.difference(&parked).take(5).collect();
        let extra: Vec<_> = parked.difference(&wanted).take(5).collect();
        assert!(
            missing.is_empty() && extra.is_empty(),
            "{name}: missing dead letters {missing:?}, unexpected {extra:?}"
        );
    }
    let findings = world.subject.findings(&world.db, load.published(), fleet.logs()).await;
    for finding in &findings {
        if let Finding::Swapped { first, then, .. } = finding {
            println!(
                "soak: {finding}: {}",
                world.db.positions([first, then].map(|number| load::id(*number))).await
            );
        }
    }
    assert!(findings.is_empty(), "guarantee violated: {}", history::listed(&findings));
    let (published, applied, parked) = (load.published(), applied.len(), wanted.len());
    assert_eq!(published, applied + parked);
    fleet.remove_logs();
    println!("soak: {published} published = {applied} applied once + {parked} dead-lettered");
}

pub(super) async fn has_no_deadlocks(db: &Database) {
    let deadlocks = "SELECT deadlocks FROM pg_stat_database WHERE datname = current_database()";
    assert_eq!(db.number(deadlocks).await, 0, "deadlocks since the last crash");
}

/// Checks that each message has one effect, in order within its sequence. `line` maps a key and a position to that
/// sequence.
pub(super) async fn in_lines(
    db: &Database,
    published: usize,
    line: impl Fn(&str, &str) -> String,
) -> Vec<Finding> {
    let mut conn = db.connect().await;
    let sql = "SELECT message_id, coalesce(note, '') FROM effects ORDER BY number";
    let rows: Vec<(String, String)> = sqlx::query_as(sql).fetch_all(&mut conn).await.expect("effects");
    let rows: Vec<_> =
        rows.iter().map(|(id, note)| (load::number(id).expect("a soak id"), position_of(note))).collect();
    let effects: Vec<_> = rows.iter().map(|(number, _)| *number).collect();
    let wanted = (0..published).filter(|number| !load::kind(*number).is_parked()).collect();
    let mut findings = history::once(&wanted, &effects);
    let lines = rows.iter().map(|(number, position)| (*number, line(&load::key(*number), position)));
    findings.extend(history::in_order(lines));
    findings
}

/// The position in an effect's note.
pub(super) fn position_of(note: &str) -> &str {
    note.split_once(' ').map_or(note, |(_, position)| position)
}

/// Waits until `wanted` messages are applied, and panics if progress stops.
pub(super) async fn drains<F: Future<Output = Option<usize>>>(
    fleet: &Fleet,
    wanted: usize,
    applied: impl Fn() -> F,
) {
    let (mut highest, mut since) = (0, Instant::now());
    while highest < wanted {
        let found = applied().await.unwrap_or(0);
        if found > highest {
            (highest, since) = (found, Instant::now());
        }
        assert!(since.elapsed() < PATIENCE, "no progress: {highest} of {wanted} applied");
        fleet.check_running().await;
        sleep(Duration::from_millis(200)).await;
    }
}
