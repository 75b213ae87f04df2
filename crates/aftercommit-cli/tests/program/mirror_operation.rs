//! How a mirror stops, reports and resumes, on each database and broker.

mod overflow;

use serde_json::{Value, json};

use crate::job::Job;
use crate::service::{Service, get};

const TABLE: &str = "CREATE TABLE t (id int PRIMARY KEY, email varchar(20) UNIQUE)";

/// A line for `publish`.
fn event(lsn: usize, op: &str, row: &Value) -> String {
    let (before, after) = if op == "d" { (row, &Value::Null) } else { (&Value::Null, row) };
    let body = json!({"before": before, "after": after, "op": op, "source": {"ts_ms": lsn, "lsn": lsn}});
    format!("{}\t{body}", json!({"id": row["id"]}))
}

fn account(lsn: usize, op: &str, id: usize, email: &str) -> String {
    event(lsn, op, &json!({"id": id, "email": email}))
}

fn from_table(table: &str, event: &str) -> String {
    event.replace("\"lsn\"", &format!("\"schema\":\"public\",\"table\":\"{table}\",\"lsn\""))
}

fn tombstone(id: usize) -> String {
    format!("{}\tnull", json!({"id": id}))
}

fn rows(job: &Job, column: &str) -> Vec<String> {
    job.rows(&format!("SELECT concat(id, {column}) FROM t ORDER BY id"))
}

fn until_readiness(mirror: &mut Service, status: u16, text: &str) {
    let address = mirror.address();
    mirror.until(
        text,
        |_| matches!(get(&address, "/readyz"), (found, body) if found == status && body.contains(text)),
    );
}

pub(crate) fn pauses_at_a_new_field_and_resumes(database: Option<String>) {
    let job = Job::new(database, TABLE, "mirror = 't'\nexclude = ['secret']");
    let renamed = event(2, "c", &json!({"id": 2, "mail": "b", "secret": 1}));
    let added = event(3, "u", &json!({"id": 1, "note": "n"}));
    job.publish([account(1, "r", 1, "a"), renamed, added], &[]);
    let mut mirror = job.start(&["--listen", "127.0.0.1:0"]);
    for (field, choice, before) in [("mail", 2, 1), ("note", 1, 2)] {
        let cause = format!("has no column for {field};");
        mirror.until_logged(&cause);
        until_readiness(&mut mirror, 503, "handler: ");
        assert_eq!(rows(&job, "''").len(), before, "the earlier events of the batch are applied");
        let log = mirror.log();
        let (_, reason) = log.split_once(&cause).unwrap();
        let advice = reason.split("ALTER TABLE").nth(choice).unwrap().split(';').next().unwrap();
        job.rows(&format!("ALTER TABLE {advice}"));
    }
    mirror.until_logged("applied 3, duplicates 0, retried 0, dead-lettered 0");
    until_readiness(&mut mirror, 200, "");
    assert_eq!(rows(&job, "mail, coalesce(note, '-')"), ["1an", "2b-"]);
}

#[test]
fn on_sqlite_a_new_field_pauses() {
    pauses_at_a_new_field_and_resumes(None);
}

#[cfg(feature = "postgres")]
#[test]
fn on_postgres_a_new_field_pauses() {
    pauses_at_a_new_field_and_resumes(Some(crate::database::Database::new().url()));
}

#[test]
fn conflict_with_a_foreign_row_survives_a_restart_and_clears_without_traffic() {
    let job = Job::new(None, &format!("{TABLE}; INSERT INTO t VALUES (9, 'a')"), "mirror = 't'");
    job.publish([account(1, "c", 1, "a"), account(2, "c", 2, "b")], &[]);
    job.start(&[]).until("the other row", |_| rows(&job, "email") == ["2b", "9a"]);
    let mut mirror = job.start(&["--listen", "127.0.0.1:0"]);
    until_readiness(&mut mirror, 503, "mirror: ");
    mirror.until_logged("the row (1) of");
    let (_, metrics) = get(&mirror.address(), "/metrics");
    assert!(metrics.contains("aftercommit_mirror_deferred_rows{consumer=\"c\",source=\"s\"} 1"), "{metrics}");
    mirror.until("doctor", |_| job.run("doctor").out.contains("a change is deferred"));
    job.rows("DELETE FROM t WHERE id = 9");
    until_readiness(&mut mirror, 200, "");
    assert_eq!(rows(&job, "email"), ["1a", "2b"]);
}

#[test]
fn dead_letter_blocks_its_source_but_no_other() {
    let config = "source = [{ name = 'a', mirror = 't' }, 'b']\nfailures = 'database'\non.'*'.sql = \"INSERT INTO t VALUES (7, 'x')\"";
    let job = Job::new(None, TABLE, config);
    let mut mirror = job.start(&[]);
    let [first, last] =
        [1, 2].map(|id| account(id, "c", id, &id.to_string()).split_once('\t').unwrap().1.to_owned());
    for (source, lines) in [("a", format!("{first}\n{{\"ts_ms\":1}}\n{last}")), ("b", "{}".to_owned())] {
        job.publish_unchecked(source, &lines);
        mirror.until("two stored messages", |_| job.count("inbox_failures") == 2);
    }
    mirror.until("the other source", |_| rows(&job, "email") == ["11", "7x"]);
    mirror.until_logged("the message lacks the primary key");
    job.run("dlq discard --all").expect(0);
    mirror.until("the later event", |_| rows(&job, "email") == ["11", "22", "7x"]);
}

#[test]
fn table_that_would_differ_from_its_original_is_refused() {
    for (schema, code, expected) in [
        ("CREATE TABLE other (id int)", 2, "cannot mirror t"),
        ("CREATE TABLE t (id int, email text)", 2, "needs the original's primary key"),
        (
            "CREATE TABLE t (id int PRIMARY KEY, email text REFERENCES t ON DELETE CASCADE)",
            2,
            "remove the ON DELETE",
        ),
        (
            "CREATE TABLE t (id int PRIMARY KEY, email text REFERENCES t ON UPDATE CASCADE)",
            2,
            "and ON UPDATE",
        ),
        (
            &format!("{TABLE}; CREATE TRIGGER g AFTER INSERT ON t BEGIN SELECT 1; END"),
            0,
            "if the trigger g changes",
        ),
        ("CREATE TABLE t (id int, email text PRIMARY KEY)", 1, "the event's key is (id), but"),
        (
            "CREATE TABLE t (id int PRIMARY KEY, email text, n int NOT NULL)",
            1,
            "no field for the required column",
        ),
        (TABLE, 0, "write (1)\n  email = 'a'\n  id = '1'\ntried 1 sample, 0 failed"),
    ] {
        let job = Job::new(None, schema, "mirror = 't'");
        let output = job.try_samples(&account(1, "c", 1, "a")).expect(code).all();
        assert!(output.contains(expected), "{output}");
        assert!(code != 0 || rows(&job, "email").is_empty());
    }
}

#[test]
fn events_that_could_delete_the_wrong_rows_are_refused() {
    let from = |table, op| from_table(table, &account(1, op, 1, "a"));
    let flattened = json!({"id": 1, "__deleted": "true", "__schema": "public", "__table": "b"}).to_string();
    let schema = format!(
        "{TABLE}; CREATE TABLE child (id int REFERENCES t); INSERT INTO t VALUES (9, ''); INSERT INTO child VALUES (9)"
    );
    for (merge, second, code, expected) in [
        (
            false,
            from("b", "d"),
            1,
            "pause the mirror: the event is from public.b, but the earlier ones are from public.a",
        ),
        (
            false,
            flattened,
            1,
            "pause the mirror: the event is from public.b, but the earlier ones are from public.a",
        ),
        (false, tombstone(1), 0, "delete (1)"),
        (true, from("b", "d"), 0, "delete (1)"),
        (true, from("b", "t"), 1, "dead-lettered: one of the merged tables was truncated"),
        (false, from("a", "t"), 1, "pause the mirror: failed to truncate"),
    ] {
        let output = try_lines(&schema, &format!("merge = {merge}"), &[from("a", "c"), second], code);
        assert!(output.contains(expected), "{output}");
    }
}

fn try_lines(schema: &str, config: &str, lines: &[String], code: i32) -> String {
    let job = Job::new(None, schema, &format!("mirror = 't'\n{config}"));
    job.try_samples(&lines.join("\n")).expect(code).out
}

#[test]
fn another_table_is_noticed_although_its_event_was_first_and_wrote_no_row() {
    for op in ["d", "t"] {
        let lines = [from_table("b", &account(2, op, 1, "a")), from_table("a", &account(1, "c", 1, "a"))];
        assert!(try_lines(TABLE, "", &lines, 1).contains("the earlier ones are from public.b"));
        assert!(try_lines(TABLE, "exclude_tables = 'public.b'", &lines, 0).contains("write (1)"));
    }
}

#[test]
fn same_table_of_another_database_or_server_is_another_table() {
    let from = |server: &str, database: &str, op| {
        from_table("t", &account(1, op, 1, "a"))
            .replace("\"lsn\"", &format!("\"name\":\"{server}\",\"db\":\"{database}\",\"lsn\""))
    };
    for (server, database, name, recorded) in [
        ("eu", "other", "other.public.t", "shop.public.t"),
        ("us", "shop", "us.shop.public.t", "eu.shop.public.t"),
    ] {
        let lines = [from("eu", "shop", "c"), from(server, database, "t")];
        let expected =
            format!("pause the mirror: the event is from {name}, but the earlier ones are from {recorded};");
        assert!(try_lines(TABLE, "", &lines, 1).contains(&expected));
        let output = try_lines(TABLE, &format!("exclude_tables = '{name}'"), &lines, 0);
        assert!(output.contains("write (1)") && !output.contains("truncate"), "{output}");
    }
}

#[test]
fn event_of_an_untested_connector_is_refused() {
    let line = account(1, "c", 1, "a").replace("\"lsn\"", "\"connector\":\"oracle\",\"lsn\"");
    assert!(
        try_lines(TABLE, "", &[line], 1)
            .contains("pause the mirror: the event is from Debezium's oracle connector")
    );
}

#[test]
fn snapshot_after_earlier_events_is_a_loss_until_it_is_acknowledged() {
    let job = Job::new(None, TABLE, "mirror = 't'");
    let snapshot = |lsn, mark: &str| {
        account(lsn, "r", 1, "a").replace("\"lsn\"", &format!("\"snapshot\":\"{mark}\",\"lsn\""))
    };
    job.publish([snapshot(1, "first"), account(2, "c", 2, "b"), snapshot(3, "incremental")], &[]);
    let mut mirror = job.start(&[]);
    mirror.until_logged("applied 3");
    assert_eq!(job.rows("SELECT value FROM inbox_mirror WHERE value LIKE '%\"gap\":\"%' UNION SELECT source FROM inbox_losses"), [""; 0]);
    job.publish([snapshot(4, "first")], &[]);
    mirror.until_logged("t may differ from its original");
    assert!(job.run("status").expect(1).out.contains("a snapshot removes no rows"));
    mirror.until("the reported gap", |_| {
        job.rows("SELECT value FROM inbox_mirror WHERE value LIKE '%\"gap\":\"%'").is_empty()
    });
    job.until_rows("inbox_instances WHERE state = 'paused'", 1);
    job.run("consumer resume").expect(0);
    job.publish([account(5, "c", 3, "c")], &[]);
    job.until_rows("t", 3);
    assert!(job.run("status").expect(1).out.contains("may have missed events"));
    job.run("status acknowledge --consumer c").expect(0);
    mirror.until("a clean status", |_| job.run("status").out.contains("nothing needs attention"));
}

#[test]
fn default_that_may_stand_for_null_is_refused_unless_the_connector_keeps_null() {
    const SCHEMA: &str = "CREATE TABLE t (id int PRIMARY KEY, n int DEFAULT 7, m int)";
    let fields = json!([
        {"field": "id", "type": "int32"},
        {"field": "n", "type": "int32", "optional": true, "default": 7},
    ]);
    let described = |n: Value| {
        json!({"schema": {"type": "struct", "fields": fields}, "payload": {"id": 1, "n": n}}).to_string()
    };
    let plain = |n: Value| event(1, "c", &json!({"id": 1, "n": n, "m": 7}));
    for ambiguous in [described(json!(7)), plain(json!(8))] {
        let lines = [ambiguous];
        assert!(
            try_lines(SCHEMA, "", &lines, 1).contains("pause the mirror: the field n may have its column's")
        );
        try_lines(SCHEMA, "connector_keeps_null = true", &lines, 0);
    }
    try_lines(SCHEMA, "", &[described(json!(8)), described(Value::Null), plain(Value::Null)], 0);
}

#[test]
fn key_of_another_table_is_refused_if_the_message_names_no_table() {
    let routed = |table| json!({"id": 1, "__dbz__physicalTableIdentifier": table});
    let named = |table| json!({"schema": {"type": "struct", "name": table}, "payload": {"id": 1}});
    let row = r#"{"id":1,"email":"a"}"#;
    for [own, other] in [["a", "b"].map(routed), ["a.Key", "b.Key"].map(named)] {
        for body in ["null", row] {
            let ending_with =
                |key| [format!("{other}\tnull"), format!("{own}\t{row}"), format!("{key}\t{body}")];
            assert!(
                try_lines(TABLE, "", &ending_with(&other), 1)
                    .contains("dead-lettered: the message's key is from b")
            );
            try_lines(TABLE, "", &ending_with(&own), 0);
            try_lines(TABLE, "merge = true", &ending_with(&other), 0);
        }
    }
}

#[test]
fn tombstone_of_another_table_deletes_no_row() {
    let job = Job::new(None, TABLE, "mirror = 't'");
    let from = |table, lsn, op, id: usize| from_table(table, &account(lsn, op, id, &format!("@{id}")));
    let discard = "dlq discard --all";
    job.publish([from("a", 1, "c", 1), from("b", 2, "d", 1), tombstone(1), from("a", 3, "c", 2)], &[]);
    let mut mirror = job.start(&[]);
    mirror.until_logged("the event is from public.b");
    job.run(discard);
    mirror.stop();

    job.configure("mirror = 't'\nexclude_tables = ['public.b']");
    let mut mirror = job.start(&[]);
    mirror.until("the later event", |_| rows(&job, "email").contains(&"2@2".to_owned()));
    assert_eq!(rows(&job, "email"), ["1@1", "2@2"]);

    // As after compaction, which leaves no trace of the table.
    job.publish([tombstone(2), from("b", 4, "t", 0), from("a", 5, "d", 1), tombstone(1)], &[]);
    mirror.until_logged("the message does not name its table");
    mirror.until("the dead letter", |_| !job.rows("SELECT 'x' FROM inbox_failures").is_empty());
    job.run(discard).expect(0);
    mirror.until("the delete", |_| rows(&job, "email") == ["2@2"]);
}

/// Each row takes the address that the previous one has just given up. One of three instances is killed.
#[cfg(feature = "postgres")]
pub(crate) fn three_instances_follow_a_backlog(broker: &str) {
    let database = crate::database::Database::new();
    let job = Job::new(
        Some(database.url()),
        TABLE,
        &format!("source = '{}'\nmirror = 't'\nmax_batch = 7", database.name()),
    );
    let events = (0..100).flat_map(|id| {
        [account(2 * id, "c", id, "shared"), account(2 * id + 1, ["u", "d"][id % 2], id, &format!("@{id}"))]
    });
    job.publish(events, &["--broker", broker]);
    let mut first = job.start(&["--broker", broker]);
    first.until("a row", |_| !rows(&job, "email").is_empty());
    drop(first);
    let mut others = [0; 2].map(|_| job.start(&["--broker", broker]));
    let expected = Vec::from_iter((0..100).step_by(2).map(|id| format!("{id}@{id}")));
    others[0].until("an equal copy", |_| rows(&job, "email") == expected);
    assert_eq!(job.rows("SELECT 'x' FROM inbox_failures"), [""; 0]);
}

#[cfg(feature = "postgres")]
mod brokers {
    use super::three_instances_follow_a_backlog as follow;

    fn partitioned(url: &str) -> String {
        format!("{url}{}partitions=3", if url.contains('?') { '&' } else { '?' })
    }

    #[test]
    fn sqlqueue() {
        follow("sqlqueue:queue.db?visibility=2");
    }

    #[cfg(feature = "rabbitmq")]
    #[test]
    fn rabbitmq() {
        follow(&crate::servers::Servers::new().broker());
    }

    #[cfg(feature = "kafka")]
    #[test]
    fn kafka() {
        follow(&partitioned(&test_servers::services::kafka::url().unwrap()));
    }

    #[cfg(feature = "pulsar")]
    #[test]
    fn pulsar() {
        follow(&partitioned(&test_servers::services::pulsar::url().unwrap()));
    }

    #[cfg(feature = "rocketmq")]
    #[test]
    fn rocketmq() {
        follow(&test_servers::services::rocketmq::url().unwrap());
    }
}
