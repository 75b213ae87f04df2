//! The checks that run after the last fault.

use std::collections::BTreeSet;
use std::time::Duration;

use tokio::time::{Instant, sleep};

use super::checks::history::{self, Finding};
use super::environment::Environment;
use super::fleet::Fleet;
use super::load::{self, Load};
use crate::database::Database;
use crate::until::until;

/// The longest time without progress, and the timeout of each final step.
pub(super) const STEP_TIMEOUT: Duration = Duration::from_secs(120);

pub(super) async fn check(environment: &Environment, fleet: &Fleet, load: &Load) {
    let applied: Vec<_> = load.ids(false).collect();
    println!("soak: logs of the consumers while it runs: {}", fleet.logs().display());
    let start = Instant::now();
    wait_until_drained(fleet, applied.len(), || environment.applied()).await;
    environment.db.expect_one_effect_each(&applied, STEP_TIMEOUT).await;
    println!("soak: all applied after {:.1?}", start.elapsed());
    until("nothing is left to consume", STEP_TIMEOUT, || async {
        fleet.check_running().await;
        environment.subject.is_drained().await
    })
    .await;
    println!("soak: nothing is left after {:.1?}", start.elapsed());
    fleet.stop().await;
    // The shutdown must not have applied anything twice.
    environment.db.expect_one_effect_each(&applied, Duration::from_secs(1)).await;
    environment.db.assert_no_idle_transaction().await;
    assert_no_deadlocks(&environment.db).await;

    let wanted: BTreeSet<_> = load.ids(true).collect();
    for (name, dead_letters) in environment.subject.dead_letters().await {
        let missing: Vec<_> = wanted.difference(&dead_letters).take(5).collect();
        let extra: Vec<_> = dead_letters.difference(&wanted).take(5).collect();
        assert!(
            missing.is_empty() && extra.is_empty(),
            "{name}: missing dead letters {missing:?}, unexpected {extra:?}"
        );
    }
    let findings = environment.subject.findings(&environment.db, load.published(), fleet.logs()).await;
    for finding in &findings {
        if let Finding::Reordered { first, then, .. } = finding {
            println!(
                "soak: {finding}: {}",
                environment.db.positions([first, then].map(|number| load::id(*number))).await
            );
        }
    }
    assert!(findings.is_empty(), "guarantee violated: {}", history::summary(&findings));
    let (published, applied, dead_letters) = (load.published(), applied.len(), wanted.len());
    assert_eq!(published, applied + dead_letters);
    fleet.remove_logs();
    println!("soak: {published} published = {applied} applied once + {dead_letters} dead-lettered");
}

pub(super) async fn assert_no_deadlocks(db: &Database) {
    let deadlocks = "SELECT deadlocks FROM pg_stat_database WHERE datname = current_database()";
    assert_eq!(db.number(deadlocks).await, 0, "deadlocks since the last crash");
}

/// Checks that each message has one effect, in order within its sequence. `sequence` maps a key and a position to that
/// sequence.
pub(super) async fn ordering_findings(
    db: &Database,
    published: usize,
    sequence: impl Fn(&str, &str) -> String,
) -> Vec<Finding> {
    let mut conn = db.connect().await;
    let sql = "SELECT message_id, coalesce(note, '') FROM effects ORDER BY number";
    let rows: Vec<(String, String)> = sqlx::query_as(sql).fetch_all(&mut conn).await.expect("effects");
    let rows: Vec<_> =
        rows.iter().map(|(id, note)| (load::number(id).expect("a soak id"), position_of(note))).collect();
    let effects: Vec<_> = rows.iter().map(|(number, _)| *number).collect();
    let wanted = (0..published).filter(|number| !load::kind(*number).is_dead_lettered()).collect();
    let mut findings = history::once(&wanted, &effects);
    let sequences = rows.iter().map(|(number, position)| (*number, sequence(&load::key(*number), position)));
    findings.extend(history::in_order(sequences));
    findings
}

/// The position in an effect's note.
pub(super) fn position_of(note: &str) -> &str {
    note.split_once(' ').map_or(note, |(_, position)| position)
}

/// Waits until `wanted` messages are applied, and panics if progress stops.
pub(super) async fn wait_until_drained<F: Future<Output = Option<usize>>>(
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
        assert!(since.elapsed() < STEP_TIMEOUT, "no progress: {highest} of {wanted} applied");
        fleet.check_running().await;
        sleep(Duration::from_millis(200)).await;
    }
}
