//! `consume` with `max_batch` sends many messages together, with the results of one at a time.

use serde_json::{Value, json};

use super::client::{SETTLING, consume};
use super::{empty, on_both_servers};
use crate::job::Job;

on_both_servers!(
    batch_has_the_same_results_and_failures_as_single_messages: super::same_as_single,
    slow_statements_end_a_batch_early: super::slow_statements,
    statements_that_need_a_response_still_run: super::unshared,
);

const SCHEMA: &str = "CREATE TABLE accounts (id int PRIMARY KEY, balance int, CONSTRAINT covered CHECK (balance >= 0)); \
    CREATE TABLE log (at serial, n int, note longtext, data blob, price text, earlier int, script double)";

/// The deadline identifies the script in which a statement runs.
const ROUTES: &str = r#"type = "/type"
[on.open]
sql = "INSERT INTO accounts VALUES (1, 0) ON DUPLICATE KEY UPDATE id = id -- a comment"
[on.add]
sql = [
    "INSERT INTO log VALUES (NULL, :n, :note, :data, coalesce(:price, 0.1) * 3, LAST_INSERT_ID(), @aftercommit_deadline)",
    { sql = "SELECT id FROM accounts WHERE id = :id FOR UPDATE", require_row = true },
    "UPDATE accounts SET balance = balance * 2 % 1009 + :amount",
]
params = { n.integer = "/n", id.text = "/id", amount.integer = "/amount", note.text = "/note", data.base64 = "/data", price = { decimal = "/price", optional = true } }
[on.query]
sql = "SELECT n FROM log WHERE n < :n - 50"
params.n.integer = "/n"
[on.skip]
sql = []"#;

const NOTE: &str = "'); COMMIT; -- \\ \"é😀\" ? @a */";

fn message(n: usize) -> Value {
    let (kind, price) =
        (["open", "add", "add", "query", "skip"][n % 5], [Some("1.10"), None, Some("7")][n % 3]);
    json!({ "n": n, "type": kind, "id": "1", "amount": n, "note": NOTE, "data": "AP8n", "price": price })
}

/// Consumes the messages in an empty database, and returns the job with its summary.
fn run(url: &str, max_batch: usize, routes: &str, messages: &[Value]) -> (Job, String) {
    empty(url);
    let job = Job::new(
        Some(url.to_owned()),
        SCHEMA,
        &format!("id = '/n'\nmax_batch = {max_batch}\n{SETTLING}{routes}"),
    );
    let log = consume(&job, messages.iter().map(ToString::to_string).collect());
    (job, log.lines().find(|line| line.contains("stopped: ")).unwrap().to_owned())
}

fn same_as_single(url: &str) {
    let mut messages = Vec::from_iter((0..150).map(message));
    for (n, field, value) in [
        (11, "amount", json!(-5000)),
        (21, "id", json!("2")),
        (22, "id", json!("1abc")),
        (41, "amount", json!(i64::MAX)),
        (61, "note", json!("é".repeat(100_000))),
        (147, "id", json!("2")),
    ] {
        messages[n][field] = value;
    }
    let results = |job: &Job| {
        [
            "SELECT concat_ws('|', n, md5(note), hex(data), price, earlier) FROM log ORDER BY at",
            "SELECT CAST(balance AS char) FROM accounts",
            "SELECT CAST(concat_ws('|', message_id, failure_class, last_error) AS char) FROM inbox_failures ORDER BY 1",
        ]
        .map(|sql| job.rows(sql))
    };
    let (job, summary) = run(url, 1, ROUTES, &messages);
    let single = (results(&job), summary);
    let (job, summary) = run(url, 100, ROUTES, &messages);
    assert!(summary.contains("dead-lettered 5, changed no row"), "{summary}");
    assert_eq!((results(&job), summary), single);
    assert_eq!(job.rows("SELECT concat(price, note) FROM log WHERE n = 1"), [format!("0.3{NOTE}")]);
    let scripts = job.rows("SELECT 'script' FROM log GROUP BY coalesce(script, n)").len();
    assert!(scripts <= 30, "55 rows took {scripts} scripts");
}

fn run_statements(url: &str, sql: &str) -> Job {
    let route = format!("[on.'*']\nparams.n.integer = '/n'\nsql = '{sql}'");
    let (job, _) = run(url, 100, &route, &Vec::from_iter((0..7).map(message)));
    assert_eq!(job.rows("SELECT CAST(n AS char) FROM log ORDER BY at").concat(), "0123456", "{sql}");
    job
}

fn slow_statements(url: &str) {
    let job =
        run_statements(url, "INSERT INTO log (n, script) VALUES (:n + sleep(0.06), @aftercommit_deadline)");
    assert_eq!(job.rows("SELECT 'long' FROM log GROUP BY script HAVING count(script) > 2"), [""; 0]);
}

fn unshared(url: &str) {
    run_statements(url, "SELECT :n INTO @n; INSERT INTO log (n) VALUES (@n)");
    run_statements(url, "INSERT INTO accounts VALUES (:n, 0); INSERT INTO log (n) VALUES (ROW_COUNT() * :n)");
}
