//! What the operators' commands have in common: `--config`, ids, unknown consumers and scheduled events.

use serde_json::{Value, json};

use crate::job::Job;
use crate::run::Output;
use crate::service::Service;

pub(crate) const ROUTE: &str =
    "id = '/id'\n[on.'*']\nsql = 'INSERT INTO t VALUES (:n)'\nparams = { n.integer = '/n' }";
const RECORDS: &str =
    "INSERT INTO inbox_messages (consumer_name, message_id) VALUES ('c', 'm'), ('other', 'm')";

pub(crate) fn migrated(database: Option<String>) -> Job {
    let job = Job::new(database, "CREATE TABLE t (n bigint)", &format!("failures = 'database'\n{ROUTE}"));
    job.run("migrate").expect(0);
    job
}

/// One field of each object in a list of a command's JSON.
pub(crate) fn column(job: &Job, line: &str, list: &str, field: &str) -> Value {
    let json = job.run(&format!("{line} --json")).expect(0).json();
    json.at(list).as_array().unwrap().iter().map(|it| it[field].clone()).collect()
}

#[test]
fn option_overrides_the_file_and_the_file_overrides_the_environment() {
    let job = migrated(None);
    job.home.write("in.json", r#"{"n": 1}"#);
    let common =
        format!("consumer = 'c'\nsource = 's'\nbroker = 'sqlqueue:queue.db'\nfailures = 'database'\n{ROUTE}");
    job.home.write("with.toml", format!("database = 'invalid:'\n{common}"));
    job.home.write("without.toml", common);
    for line in [
        "audit",
        "consume",
        "consumer list",
        "demo",
        "dlq list",
        "dlq move --source a --to b",
        "doctor",
        "inbox stats",
        "inbox reconcile --keys a --with-keys b",
        "init --sample in.json --table t",
        "lab sqlqueue relay-crash",
        "migrate",
        "outbox list",
        "relay",
        "status",
    ] {
        // All three URLs are invalid, so the error names the one that was chosen.
        for (options, origin) in [
            ("with.toml --database invalid:", "error: --database:"),
            ("with.toml", "error: with.toml:1: database:"),
            ("without.toml", "error: AFTERCOMMIT_DATABASE_URL:"),
        ] {
            let line = format!("{line} --config {options}");
            let mut command = job.home.command(&Vec::from_iter(line.split(' ')));
            Output::of(command.env("AFTERCOMMIT_DATABASE_URL", "invalid:")).expect_stderr(2, origin);
        }
    }
}

#[test]
fn file_supplies_the_consumer_and_both_spellings_of_an_id_work() {
    let job = migrated(None);
    job.rows(RECORDS);
    for (line, consumer) in [("show m", "c"), ("show --id m", "c"), ("list --consumer other", "other")] {
        assert_eq!(column(&job, &format!("inbox {line}"), "/messages", "consumer"), json!([consumer]));
    }
    job.run("inbox show m --id other").expect(2);
    job.run("inbox show").expect_prints(2, &["--id <ID>"]);
}

#[test]
fn relay_and_init_take_their_urls_from_the_file() {
    let job = migrated(None);
    job.publish([json!({ "id": "a", "n": 1 }).to_string()], &[]);
    job.run("init --sample in.jsonl --table t").expect_prints(0, &["sqlqueue:queue.db", &job.database]);
    job.rows("INSERT INTO outbox_events (destination, routing_key) VALUES ('', 's')");
    let mut relay = Service::start(&job.home, &["relay", "--config", "c.toml"]);
    relay.until("it is published", |_| job.rows("SELECT status FROM outbox_events") == ["published"]);
    relay.stop();
}

#[test]
fn unknown_consumer_is_named_with_the_known_ones() {
    let job = migrated(None);
    job.run("dlq list").expect_prints(0, &["unknown consumer c; this database has no consumers yet"]);
    job.rows(RECORDS);
    for (line, code) in [
        ("consumer list", 0),
        ("consumer pause", 2),
        ("consumer resume", 2),
        ("dlq dead-letter --all", 0),
        ("dlq discard --all", 0),
        ("dlq export", 0),
        ("dlq list", 0),
        ("dlq move --source a --to b", 1),
        ("dlq replay --all", 0),
        ("dlq show", 1),
        ("dlq stats", 0),
        ("inbox forget --source s", 2),
        ("inbox list", 0),
        ("inbox prune --older-than 7d", 0),
        ("inbox show --id m", 1),
        ("inbox stats", 0),
    ] {
        let error = job.run(&format!("{line} --consumer typo")).expect(code).err;
        assert_eq!(
            error.matches("unknown consumer typo; known consumers: c, other").count(),
            1,
            "{line}: {error}"
        );
    }
    assert!(!job.run("dlq replay --all --consumer other").expect(0).err.contains("unknown"));
}

#[test]
fn scheduled_events_are_shown_and_only_cancel_deletes_them() {
    let job = migrated(None);
    job.rows(
        "INSERT INTO outbox_events (event_id, destination) VALUES ('now', 'orders'); \
         INSERT INTO outbox_scheduled (event_id, destination, payload, not_before) VALUES ('later', 'orders', x'7b7d', '2100-01-01T00:00:00.000Z')",
    );
    let listed = |options: &str| {
        let line = format!("outbox list{options}");
        json!(["/events", "/scheduledEvents"].map(|list| column(&job, &line, list, "eventId")))
    };
    assert_eq!(listed(""), json!([["now"], ["later"]]));
    assert_eq!(listed(" --status pending"), json!([["now"], []]));
    assert_eq!(column(&job, "outbox stats", "/scheduledGroups", "events"), json!([1]));
    assert_eq!(job.run("outbox show --id later --raw").expect(0).out, "{}");
    for (line, code, text) in [
        ("list", 0, "orders       scheduled"),
        ("list --limit 1", 0, "1 event; stopped at the limit"),
        ("stats", 0, "orders       scheduled  1"),
        ("show --id later", 0, "status           scheduled"),
        ("cancel", 2, "no events selected"),
        ("cancel --id now", 1, "already in the outbox"),
        ("cancel --all --dry-run", 0, "would cancel 1"),
        ("discard --id later", 1, "scheduled for 2100-01-01T00:00:00Z; `aftercommit outbox cancel`"),
        ("discard --all", 0, "discarded 0"),
        ("discard --all --pending", 0, "discarded 1"),
        ("cancel --id later", 0, "cancelled 1"),
        ("list", 0, "no unpublished events"),
    ] {
        job.run(&format!("outbox {line}")).expect_prints(code, &[text]);
    }
    job.rows("DROP TABLE outbox_scheduled");
    for line in ["list", "stats", "show --id later"] {
        job.run(&format!("outbox {line}")).expect_prints(3, &["outbox_scheduled is missing"]);
    }
}
