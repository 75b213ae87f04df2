//! The audit log's record of the messages that a change discarded.

use serde_json::{Value, json};

use crate::job::Job;
use crate::operators::{ROUTE, column, migrated};

/// Inserts `m1` to `m{count}` as dead letters, `e…` as failed events and `s…` as scheduled ones.
fn fill(job: &Job, count: usize) {
    let time = if job.database.starts_with("mysql") { "'2100-01-01'" } else { "'2100-01-01T00:00:00.000Z'" };
    let rows = |row: &str| Vec::from_iter((1..=count).map(|n| row.replace('#', &n.to_string()))).join(", ");
    job.rows(&format!(
        "INSERT INTO inbox_failures (fingerprint, message_id, consumer_name, source, key_id, state, size, envelope, stored_at) VALUES {}; \
         INSERT INTO outbox_events (event_id, destination, status) VALUES {}; \
         INSERT INTO outbox_scheduled (event_id, destination, not_before) VALUES {}",
        rows(&format!("('f#', 'm#', 'c', 's', '{key:032x}', 'dead', 0, '{{}}', {})", time.replace("2100", "2020"), key = 1)),
        rows("('e#', 'orders', 'failed')"),
        rows(&format!("('s#', 'orders', {time})")),
    ));
}

const DISCARDS: [(&str, &str); 3] = [("dlq discard", "m"), ("outbox discard", "e"), ("outbox cancel", "s")];
const REMAINING: &str = "SELECT message_id FROM inbox_failures UNION ALL SELECT event_id FROM outbox_events \
    UNION ALL SELECT event_id FROM outbox_scheduled ORDER BY 1";

fn discarded(job: &Job, change: usize) -> Value {
    column(job, &format!("audit --change {change} --limit 5000"), "/messages", "messageId")
}

fn changes_of(job: &Job, id: &str) -> Value {
    column(job, &format!("audit --id {id}"), "/changes", "id")
}

pub(crate) fn bulk_discards_are_traceable(database: Option<String>) {
    let job = migrated(database);
    fill(&job, 1003);
    for (change, (command, prefix)) in (1..).zip(DISCARDS) {
        job.run(&format!("{command} --all --limit 1002")).expect(0);
        assert_eq!(discarded(&job, change), Value::from_iter((1..=1002).map(|n| format!("{prefix}{n}"))));
        assert_eq!(changes_of(&job, &format!("{prefix}1002")), json!([change]));
    }
    assert_eq!(job.rows(REMAINING), ["e1003", "m1003", "s1003"]);
    assert_eq!(changes_of(&job, "m1003"), json!([]));

    job.rows("DROP TABLE inbox_discards");
    for (command, prefix) in DISCARDS {
        job.run(&format!("{command} --id {prefix}1003")).expect_prints(3, &["inbox_discards", " is missing"]);
    }
    assert_eq!(job.rows(REMAINING), ["e1003", "m1003", "s1003"]);
}

#[test]
fn bulk_discards_are_traceable_on_sqlite() {
    bulk_discards_are_traceable(None);
}

#[cfg(feature = "postgres")]
#[test]
fn bulk_discards_are_traceable_on_postgres() {
    let database = crate::database::Database::new();
    bulk_discards_are_traceable(Some(database.url()));
}

#[test]
fn ids_are_committed_before_their_messages_are_deleted() {
    let job = migrated(None);
    fill(&job, 3);
    for table in ["inbox_failures", "outbox_events", "outbox_scheduled"] {
        job.rows(&format!(
            "CREATE TRIGGER keep_{table} BEFORE DELETE ON {table} BEGIN SELECT RAISE(ABORT, 'no'); END"
        ));
    }
    for (change, (command, prefix)) in (1..).zip(DISCARDS) {
        job.run(&format!("{command} --all --dry-run")).expect(0);
        job.run(&format!("{command} --all")).expect(3);
        assert_eq!(discarded(&job, change), json!([1, 2, 3].map(|n| format!("{prefix}{n}"))));
    }
    job.run("audit --change 1 --limit 2").expect_prints(0, &["m2  c", "may still exist", "--after 2"]);
    assert_eq!(column(&job, "audit --change 1 --after 2", "/messages", "messageId"), json!(["m3"]));
    job.run("audit --change 4").expect_prints(1, &["change 4 not found"]);
}

#[test]
fn concurrent_changes_are_neither_listed_nor_deleted_unlisted() {
    let job = migrated(None);
    fill(&job, 3);
    // Between each record and its deletion, the second message leaves the selection, and another event joins it.
    job.rows(
        "CREATE TRIGGER meanwhile AFTER INSERT ON inbox_discards WHEN new.ordinal = 2 BEGIN \
         DELETE FROM inbox_failures WHERE message_id = new.message_id; \
         DELETE FROM outbox_scheduled WHERE event_id = new.message_id; \
         INSERT INTO outbox_scheduled (position, event_id, destination, not_before) \
         SELECT 2, 'same-position', 'orders', '2100-01-01T00:00:00.000Z' WHERE new.message_id = 's2'; \
         UPDATE outbox_events SET status = 'pending' WHERE event_id = new.message_id; \
         INSERT INTO outbox_events (event_id, destination, status) SELECT 'late', 'orders', 'failed' WHERE new.message_id = 'e2'; END",
    );
    for (change, (command, prefix)) in (1..).zip(DISCARDS) {
        job.run(&format!("{command} --all")).expect(0);
        assert_eq!(discarded(&job, change), json!([1, 3].map(|n| format!("{prefix}{n}"))));
        assert_eq!(changes_of(&job, &format!("{prefix}2")), json!([]));
    }
    assert_eq!(job.rows(REMAINING), ["e2", "late", "same-position"]);
}

#[test]
fn event_whose_id_is_not_utf8_is_discarded() {
    let job = migrated(None);
    job.rows("INSERT INTO outbox_events (event_id, destination, status) VALUES (CAST(x'61ff' AS TEXT), 'orders', 'failed')");
    job.run("outbox discard --all").expect_prints(0, &["discarded 1"]);
    assert_eq!(discarded(&job, 1), json!(["a\u{fffd}"]));
}

#[cfg(feature = "postgres")]
#[test]
fn outage_of_the_record_stops_a_discard_but_a_full_disk_does_not() {
    let database = crate::database::Database::new();
    let job = migrated(Some(database.url()));
    fill(&job, 1);
    for (condition, code, remaining) in [("cannot_connect_now", 3, 3), ("disk_full", 0, 0)] {
        job.rows(&format!(
            "DROP FUNCTION IF EXISTS fail CASCADE; CREATE FUNCTION fail() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN RAISE {condition}; END'; \
             CREATE TRIGGER fail BEFORE INSERT ON inbox_discards EXECUTE FUNCTION fail()"
        ));
        for (command, _) in DISCARDS {
            job.run(&format!("{command} --all")).expect_prints(code, &[condition]);
        }
        assert_eq!(job.rows(REMAINING).len(), remaining);
    }
}

#[test]
fn discards_at_the_broker_are_traceable() {
    let job = migrated(None);
    job.configure(&format!("failures = 'broker'\n{ROUTE}"));
    job.publish(["a", "b"].map(|id| json!({ "id": id, "n": 1.5 }).to_string()), &[]);
    let mut consumer = job.start(&[]);
    consumer
        .until("both are dead", |_| column(&job, "dlq stats --wait 50ms", "/causes", "count") == json!([2]));
    consumer.stop();
    job.run("dlq stats --wait 50ms").expect_prints(0, &["64-bit integer"]);
    job.run("dlq discard --all --wait 50ms").expect(0);
    assert_eq!(discarded(&job, 1), json!(["a", "b"]));
    assert_eq!(changes_of(&job, "b"), json!([1]));
}
