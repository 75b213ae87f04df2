//! The overview, `status`, `doctor` and the gauge show the same findings.

use super::{Console, ledger};
use crate::service::{Service, get};

/// A heartbeat in the future stays current, however long the test takes.
const FACTS: &str = r#"
    INSERT INTO inbox_instances (consumer_name, source, instance, state, last_error, started_at, seen_at, conditions) VALUES
        ('a', 's', 'x', 'running', NULL, OLD, LIVE, '{"retention_blocked": {"reason": "denied", "since": 0}, "later_kind": 1}'),
        ('b', 's', 'z', 'circuit_open', 'timeout', OLD, LIVE, NULL),
        ('b', 't', 'z', 'not_ready', 'no queue', OLD, LIVE, NULL);
    INSERT INTO inbox_activity VALUES ('a', 'refunds', 28000000, 'database', 0, 0, 0);
    INSERT INTO inbox_losses (consumer_name, source, partition_name, first_offset, end_offset, detected_at) VALUES
        ('a', 's', 'partition 0 of s', 10, 910, OLD), ('b', 's', 'partition 0 of s', 0, 1, OLD);
    INSERT INTO inbox_failures (fingerprint, consumer_name, source, key_id, state, size, envelope, history, stored_at) VALUES
        ('1', 'b', 's', 'k', 'dead', 0, '', '', OLD), ('2', 'b', 's', 'k', 'waiting', 0, '', '', OLD);
    INSERT INTO inbox_failure_keys (key_id, consumer_name, source, due_at) VALUES ('k', 'b', 's', OLD);
    INSERT INTO outbox_events (destination, status, occurred_at) VALUES ('orders', 'failed', OLD);
    INSERT INTO outbox_scheduled (destination, not_before) VALUES ('orders', OLD)"#;

const FINDINGS: [(&str, &str); 12] = [
    ("messages_deleted_unread", "a lost 900 messages on s"),
    ("messages_deleted_unread", "b lost 1 message on s"),
    ("no_instance", "a has no running instance on refunds"),
    ("no_relay", "no relay is running"),
    ("not_ready", "b has an open circuit breaker on s"),
    ("not_ready", "b is not ready on t"),
    ("stored_messages_overdue", "b has stored messages from s that no instance has taken"),
    ("outbox_delayed", "an outbox event has waited for"),
    ("dead_letters", "b has 1 dead letter"),
    ("outbox_events_failed", "the outbox has 1 failed event"),
    ("messages_blocked", "b has 1 waiting message"),
    ("retention_blocked", "a does not prune its inbox on s"),
];

fn all_agree(database: Option<String>) {
    let job = ledger(database, "database");
    job.run_on_database("status").expect_prints(3, &["inbox_schema_versions", "aftercommit migrate"]);
    let (mut consumer, console) = (job.start(&["--listen", "127.0.0.1:0"]), Console::of(&job));
    let relay =
        Service::start(&job.home, &["relay", "--database", &job.database, "--broker", "sqlqueue:queue.db"]);
    job.until_rows("outbox_relays, inbox_instances", 1);
    assert_eq!(job.run_on_database("status").expect(0).out, "nothing needs attention\n");
    assert_eq!(job.run_on_database("status forget-relays").expect(0).out, "forgot 0 relays\n");
    let page = console.shows("overview", "Nothing in this database needs attention");
    assert!(page.split_once(">Relays<").unwrap().1.contains("Running"), "{page}");
    relay.stop();
    console.shows("overview", "no relay is running");

    job.rows(
        &FACTS.replace("OLD", "'2020-01-01T00:00:00.000Z'").replace("LIVE", "'2100-01-01T00:00:00.000Z'"),
    );
    let status = job.run("status --json").expect(1).json();
    let (page, doctor) =
        (console.shows("overview", "1 failed event"), job.run_on_database("doctor").expect(1).out);
    let (address, findings) = (consumer.address(), status.at("/findings").as_array().unwrap());
    consumer.until("the gauge", |_| get(&address, "/metrics").1.contains("aftercommit_findings 12\n"));
    let (items, metrics) = (Vec::from_iter(page.split("<li class=").skip(1)), get(&address, "/metrics").1);
    assert_eq!([findings.len(), items.len(), doctor.matches("the status (").count()], [12; 3], "{doctor}");
    for (((kind, what), finding), item) in FINDINGS.iter().zip(findings).zip(items) {
        assert!(finding["kind"] == *kind && finding.to_string().contains(what), "{what}: {finding}");
        assert!(item.contains(what) && doctor.contains(what), "{what}: {item}\n{doctor}");
        assert!(
            metrics.contains(&format!("{{kind=\"{kind}\",severity={}", finding["severity"])),
            "{metrics}"
        );
    }
    for index in [0, 8, 9, 10] {
        assert_eq!(findings[index]["since"], "2020-01-01T00:00:00Z");
    }

    for index in [0, 2, 3] {
        let command = findings[index]["command"].as_str().unwrap();
        job.home.run_line(command.strip_prefix("aftercommit ").unwrap(), &[]).expect(0);
    }
    let left = job.run_on_database("status").expect(1).out;
    assert_eq!([0, 1, 2, 3].map(|index| left.contains(FINDINGS[index].1)), [false, true, false, false]);
    job.run_on_database("audit")
        .assert_prints(&["acknowledge losses of a: offsets 10 to 909 in partition 0 of s"]);
    job.run_on_database("status --consumer c").expect(0);
    for command in ["status --consumer typo", "status acknowledge --consumer typo"] {
        job.run_on_database(command).expect_prints(2, &["typo", "a, b, c"]);
    }
    job.rows("ALTER TABLE outbox_relays RENAME COLUMN has_stopped TO other");
    job.run_on_database("status").expect_prints(1, &["the outbox is incomplete", FINDINGS[1].1]);
}

#[test]
fn on_sqlite_all_agree() {
    all_agree(None);
}

#[cfg(feature = "postgres")]
#[test]
fn on_postgres_all_agree() {
    all_agree(Some(crate::database::Database::new().url()));
}

#[cfg(feature = "mysql")]
crate::mysql::on_both_servers!(all_agree: |url| super::all_agree(Some(url.to_owned())),);

#[test]
fn overview_shows_a_recurring_event_and_reports_it_when_overdue() {
    let job = ledger(None, "database");
    job.run_on_database("migrate").expect(0);
    job.rows(
        "INSERT INTO outbox_recurring (name, definition, next_at, last_at) \
         VALUES ('nightly', '0 3 * * * in <UTC>', '2020-01-02T03:00:00.000Z', '2020-01-01T03:00:00.000Z')",
    );
    let page = Console::of(&job).shows("overview", "the recurring event nightly is overdue");
    let section = page.split_once(">Recurring events<").unwrap().1;
    for text in ["Overdue", "2020-01-01 03:00:00 UTC", "2020-01-02 03:00:00 UTC", "0 3 * * * in "] {
        assert!(section.contains(text), "{text}: {section}");
    }
    assert!(!page.contains("<UTC>"), "{page}");
}
