//! `consume` with `max_batch` on PostgreSQL sends many messages together, with the results of one at a time.

use serde_json::json;
use test_servers::services::postgres::{Node, NodeOptions, Pooler};

use crate::database::Database;
use crate::job::Job;

const SCHEMA: &str = "CREATE TABLE accounts (id text PRIMARY KEY, balance int CHECK (balance >= 0)); \
    CREATE TABLE log (at serial, n int, note text, data bytea, found bool, sent timestamptz DEFAULT statement_timestamp(), \
    query text DEFAULT current_query()); \
    CREATE PROCEDURE note(n int, INOUT done bool) LANGUAGE sql AS 'INSERT INTO log (n) VALUES (n) RETURNING true'";

const CONFIG: &str = r#"id = "/n"
type = "/type"
retry = []
max_batch = 100
[on.open]
sql = "INSERT INTO accounts VALUES (:id, 0) ON CONFLICT DO NOTHING -- no effect the second time"
params.id.text = "/id"
[on.add]
sql = [
    "INSERT INTO log (n, note, data, found) VALUES (:n, :note, :data, :found) RETURNING at",
    { sql = "UPDATE accounts SET balance = balance * 2 % 1009 + :amount WHERE id = :id", require_row = true },
]
params = { n.integer = "/n", id.text = "/id", amount.integer = "/amount", note.text = "/note", data.base64 = "/data", found.boolean = "/found" }
[on.call]
sql = "CALL note(:n, NULL)"
params.n.integer = "/n"
[on.query]
sql = "SELECT FROM log WHERE found AND n = :n - 2"
params.n.integer = "/n"
[on.skip]
sql = []"#;

const NOTE: &str = "secret '); -- \\ \"é😀\" $1 $$ NULL";

fn message(n: usize) -> serde_json::Value {
    let kind = ["open", "add", "add", "query", "call", "skip"][n % 6];
    json!({ "n": n, "type": kind, "id": "a", "amount": n, "note": NOTE, "data": "AP8n", "found": n % 4 == 1 })
}

/// Consumes the messages, and returns the job with its summary.
fn consume(url: String, config: &str, messages: &[serde_json::Value]) -> (Job, String) {
    let job = Job::new(Some(url), SCHEMA, config);
    job.publish(messages.iter().map(ToString::to_string), &[]);
    let mut consumer = job.start(&[]);
    let last = format!("SELECT 'done' FROM inbox_messages WHERE message_id = '{}'", messages.len() - 1);
    consumer.until("the last message", |_| !job.rows(&last).is_empty());
    let log = consumer.stop();
    assert!(!log.contains("its own round trip"), "{log}");
    (job, log)
}

fn results(job: &Job) -> [Vec<String>; 2] {
    ["SELECT concat_ws('|', n, note, data, found) FROM log ORDER BY at", "SELECT id || balance FROM accounts"]
        .map(|sql| job.rows(sql))
}

fn query_count(job: &Job) -> usize {
    job.rows("SELECT count(DISTINCT sent)::text FROM log")[0].parse().unwrap()
}

fn summary(log: &str) -> &str {
    log.lines().find(|line| line.contains("stopped: ")).unwrap()
}

#[test]
fn batch_shares_round_trips_and_keeps_values_out_of_the_sql() {
    let database = Database::new();
    let (job, _) = consume(database.url(), CONFIG, &Vec::from_iter((0..300).map(message)));
    let queries = query_count(&job);
    assert_eq!(results(&job)[0].len(), 150);
    assert!(queries <= 50, "150 rows took {queries} queries");
    assert_eq!(results(&job)[0][0], format!("1|{NOTE}|\\x00ff27|t"));
    assert_eq!(job.rows("SELECT query FROM log WHERE query LIKE '%secret%'"), [""; 0]);
}

#[test]
fn batch_has_the_same_results_and_failures_as_single_messages() {
    let mut messages = Vec::from_iter((0..60).map(message));
    for (n, field, value) in [
        (1, "amount", json!(-5000)),
        (13, "id", json!("no such account")),
        (14, "amount", json!(i64::MAX)),
        (31, "note", json!("a\u{0}b")),
        (56, "amount", json!(-5000)),
    ] {
        messages[n][field] = value;
    }
    let databases = [Database::new(), Database::new()];
    let (batched, batched_log) = consume(databases[0].url(), CONFIG, &messages);
    let (single, single_log) = consume(databases[1].url(), &CONFIG.replace("max_batch = 100", ""), &messages);
    assert_eq!(results(&batched), results(&single));
    assert_eq!(summary(&batched_log), summary(&single_log));
    assert!(summary(&batched_log).contains("dead-lettered 5, changed no row"), "{batched_log}");
    for reason in ["accounts_balance_check", "require_row is set", "out of range"] {
        assert!(batched_log.contains(reason), "{reason}: {batched_log}");
    }
}

#[test]
fn batch_shares_round_trips_behind_a_transaction_pooler() {
    let mut messages = Vec::from_iter((0..300).map(message));
    messages[121]["amount"] = json!(-5000);
    let (node, database) = (Node::start(NodeOptions::default()).unwrap(), Database::new());
    let pooler = Pooler::start(&node, 2).unwrap();
    // A stored failure would add its own round trips.
    let config = format!("failures = 'broker'\n{CONFIG}");
    let (pooled, log) = consume(format!("{}?pgbouncer=true", pooler.url()), &config, &messages);
    let (direct, direct_log) = consume(database.url(), CONFIG, &messages);
    assert_eq!(results(&pooled), results(&direct));
    assert_eq!(summary(&log), summary(&direct_log));
    assert!(summary(&log).contains("dead-lettered 1,"), "{log}");
    let queries = query_count(&pooled);
    assert!(queries <= 75, "149 rows took {queries} queries");
}

#[test]
fn slow_statements_end_a_batch_early() {
    let database = Database::new();
    let config = "id = '/n'\nmax_batch = 100\n[on.'*']\nparams.n.integer = '/n'\n\
        sql = 'INSERT INTO log (n) SELECT :n FROM pg_sleep(0.06)'";
    let (job, _) = consume(database.url(), config, &Vec::from_iter((0..7).map(message)));
    assert_eq!(job.rows("SELECT string_agg(n::text, '' ORDER BY at) FROM log"), ["0123456"]);
    assert_eq!(job.rows("SELECT sent::text FROM log GROUP BY sent HAVING count(*) > 2"), [""; 0]);
}
