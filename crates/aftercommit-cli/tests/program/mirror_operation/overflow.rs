//! More deferred changes than a partition's record holds, in one partition. Each waits for a later event.

use serde_json::json;

use super::event;
use crate::job::Job;

const ROWS: usize = 1700;

fn children_precede_their_parent(database: Option<String>) {
    let job =
        Job::new(database, "CREATE TABLE t (id int PRIMARY KEY, parent int REFERENCES t)", "mirror = 't'");
    let child = |lsn, op, id: usize, parent: usize| event(lsn, op, &json!({"id": id, "parent": parent}));
    job.publish((1..=ROWS).map(|id| child(id, "r", id, 0)), &[]);
    let mut mirror = job.start(&[]);
    mirror.until("the overflow", |_| job.count("inbox_mirror WHERE name LIKE 'deferred:%'") == ROWS - 100);
    mirror.stop();

    let parent = event(ROWS + 3, "r", &json!({"id": 0, "parent": null}));
    job.publish([child(ROWS + 1, "d", ROWS, 0), child(ROWS + 2, "u", ROWS - 1, 1), parent], &[]);
    let mut mirror = job.start(&[]);
    mirror.until("all rows", |_| job.count("t") == ROWS);
    assert_eq!([job.count("t WHERE parent = 0"), job.count("t WHERE parent = 1")], [ROWS - 2, 1]);
    assert_eq!([job.count("inbox_mirror WHERE name LIKE 'deferred:%'"), job.count("inbox_failures")], [0, 0]);
}

/// No row can be written before all the others are.
fn all_rows_exchange_a_unique_value(database: Option<String>) {
    let job = Job::new(database, "CREATE TABLE t (id int PRIMARY KEY, place int UNIQUE)", "mirror = 't'");
    let placed = |round: usize| {
        (0..ROWS)
            .map(move |id| event(round * ROWS + id, "c", &json!({"id": id, "place": (id + round) % ROWS})))
    };
    job.publish(placed(0), &[]);
    let mut mirror = job.start(&[]);
    mirror.until("the first places", |_| job.count("t") == ROWS);
    job.publish(placed(1), &[]);
    mirror.until("the new places", |_| job.count(&format!("t WHERE place = (id + 1) % {ROWS}")) == ROWS);
}

#[test]
fn children_precede_their_parent_on_sqlite() {
    children_precede_their_parent(None);
}

#[test]
fn all_rows_exchange_a_unique_value_on_sqlite() {
    all_rows_exchange_a_unique_value(None);
}

#[cfg(feature = "postgres")]
#[test]
fn overflow_is_applied_on_postgres() {
    for test in [children_precede_their_parent, all_rows_exchange_a_unique_value] {
        let database = crate::database::Database::new();
        test(Some(database.url()));
    }
}
