//! `mirror verify` finds every difference, and nothing else.

use std::sync::atomic::{AtomicBool, Ordering};

use serde_json::{Value, json};
use test_servers::services::mysql::Flavor;
use test_servers::services::postgres::{Node, NodeOptions, Pooler};

use super::mirror;
use crate::database::Database;
use crate::job::Job;
use crate::service::{Service, query};

/// Each difference as text, such as `different 3 price`.
fn differences(job: &Job, original: &str) -> Vec<String> {
    let output = mirror(job, "verify", original, &["--json", "--wait", "1ms", "--limit", "999"]);
    let json = output.json();
    let listed = json.at("/mirrors/0/differences").as_array().unwrap_or_else(|| panic!("{}", output.all()));
    let text = |it: &Value| {
        let key = it["key"].as_object().unwrap().values();
        let words =
            [&it["kind"]].into_iter().chain(key).chain(it["columns"].as_array().into_iter().flatten());
        Vec::from_iter(words.map(|word| word.as_str().unwrap())).join(" ")
    };
    let mut found = Vec::from_iter(listed.iter().map(text));
    found.sort();
    assert_eq!(output.code, i32::from(!found.is_empty()), "{}", output.all());
    found
}

fn migrated(copy: Option<String>, schema: &str, config: &str) -> Job {
    let job = Job::new(copy, schema, &format!("mirror = 't'\n{config}"));
    job.run("migrate").expect(0);
    job
}

/// The type and two values of a column, for each of PostgreSQL, MySQL and SQLite. The first are as a mirror stores them.
const COLUMNS: &[[[&str; 3]; 3]] = &[
    [["boolean", "true", "false"], ["bit(1)", "1", "0"], ["boolean", "1", "0"]],
    [
        ["numeric", "19.990", "19.990000000000000001"],
        ["decimal(40,18)", "19.99", "19.990000000000000001"],
        ["text", "'19.99'", "'19.990000000000000001'"],
    ],
    [["real", "0.1", "0.10000001"], ["float", "0.1", "0.10000001"], ["real", "0.1", "0.10000001"]],
    [
        ["float8", "0.1", "0.10000000000000002"],
        ["double", "0.1", "0.10000000000000002"],
        ["real", "0.1", "0.10000000000000002"],
    ],
    [["text", "'é😀 '", "'é😀'"], ["varchar(9)", "'é😀 '", "'é😀'"], ["text", "'é😀 '", "'é😀'"]],
    [["text", "'a'", "'A'"], ["text", "'a'", "'A'"], ["text COLLATE nocase", "'a'", "'A'"]],
    [["text", "''", "NULL"], ["text", "''", "NULL"], ["text", "''", "NULL"]],
    [["char(4)", "'ab'", "'abc'"], ["char(4)", "'ab'", "'abc'"], ["text", "'ab  '", "'abc'"]],
    [["bytea", r"'\x00ff'", r"'\x00'"], ["blob", "x'00ff'", "x'00'"], ["blob", "x'00ff'", "x'00'"]],
    [
        ["jsonb", r#"'{"bb":1,"a":[1.5]}'"#, "'{}'"],
        ["json", r#"'{"bb":1,"a":[1.5]}'"#, "'{}'"],
        ["text", r#"'{"bb":1,"a":[1.5]}'"#, "'{}'"],
    ],
    [
        ["date", "'1969-07-20'", "'1969-07-21'"],
        ["date", "'1969-07-20'", "'1969-07-21'"],
        ["text", "'1969-07-20'", "'1969-07-21'"],
    ],
    [
        ["time", "'23:59:59.5'", "'23:59:59'"],
        ["time(6)", "'23:59:59.5'", "'23:59:59'"],
        ["time", "'23:59:59.5'", "'23:59:59'"],
    ],
    [
        ["timestamptz", "'2026-10-25 02:30:00.5Z'", "'2026-10-25 02:30:00.500001Z'"],
        ["timestamp(6) NULL", "from_unixtime(1792895400.5)", "from_unixtime(1792895400.500001)"],
        ["text", "'2026-10-25T02:30:00.500000Z'", "'2026-10-25T02:30:00.500001Z'"],
    ],
];

/// Row 0 has the first values. In the copy, each later row has one second value. The indexes are those of [`COLUMNS`].
fn types_are_compared_exactly((original, from): (&str, usize), (copy, to): (Option<String>, usize)) {
    let table = |database: usize, has_changes: bool| {
        let columns = COLUMNS.iter().enumerate().map(|(n, it)| format!(", c{n} {}", it[database][0]));
        let row = |id: usize| {
            let value = |(n, it): (usize, &[[&str; 3]; 3])| {
                format!(", {}", it[database][if has_changes && n + 1 == id { 2 } else { 1 }])
            };
            format!("({id}{})", String::from_iter(COLUMNS.iter().enumerate().map(value)))
        };
        let rows = Vec::from_iter((0..=COLUMNS.len()).map(row)).join(", ");
        format!(
            "DROP TABLE IF EXISTS t; CREATE TABLE t (id int PRIMARY KEY{}); INSERT INTO t VALUES {rows}",
            String::from_iter(columns)
        )
    };
    query(original, &table(from, false));
    let job = migrated(copy, &table(to, true), "");
    let mut expected = Vec::from_iter((0..COLUMNS.len()).map(|n| format!("different {} c{n}", n + 1)));
    expected.sort();
    assert_eq!(differences(&job, original), expected, "from {from} to {to}");
}

/// The keys are sorted differently in each database, and their columns are not in the order of the index.
fn rows_are_matched_in_any_order((original, from): (&str, usize), (copy, to): (Option<String>, usize)) {
    let table = |database: usize| {
        let kind = ["text COLLATE \"en-x-icu\"", "enum('z', 'a', 'B')", "text"][database];
        let name = ["char(9)", "varchar(9)", "text"][database];
        let padding = if from == 0 && database > 0 { 9 } else { 0 };
        let rows = (0..600).map(|n| {
            format!(
                "('{:padding$}', {}, '{}', {n})",
                format!("{}{}", ["a", "B", "é"][n % 3], n / 30),
                n % 2,
                ["z", "a", "B"][n / 6 % 3]
            )
        });
        let rows =
            Vec::from_iter(rows.enumerate().filter(|(n, _)| n % 30 < 18).map(|(_, row)| row)).join(", ");
        format!(
            "DROP TABLE IF EXISTS t; CREATE TABLE t (name {name}, id int, kind {kind}, n int, PRIMARY KEY (kind, id, name)); INSERT INTO t VALUES {rows}"
        )
    };
    query(original, &table(from));
    let job = migrated(copy, &table(to), "");
    assert_eq!(differences(&job, original), [""; 0], "from {from} to {to}");
    job.rows(
        "DELETE FROM t WHERE n = 0; UPDATE t SET n = -1 WHERE n = 587; UPDATE t SET id = 7 WHERE n = 301",
    );
    let found = differences(&job, original);
    let found = Vec::from_iter(found.iter().map(|it| Vec::from_iter(it.split_whitespace()).join(" ")));
    assert_eq!(
        found,
        ["different 1 a é19 n", "missing 0 z a0", "missing 1 B B10", "surplus 7 B B10"],
        "from {from} to {to}"
    );
}

fn between_all_databases(flavor: Flavor) {
    let postgres = [Database::new(), Database::new()];
    let mysql = [flavor; 2].map(crate::mysql::Database::new);
    let settings = [
        "timezone = 'Asia/Kolkata'",
        "DateStyle = SQL, DMY",
        "bytea_output = escape",
        "extra_float_digits = 0",
    ];
    query(
        &postgres[0].url(),
        &settings.map(|it| format!("ALTER DATABASE {} SET {it};", postgres[0].name())).concat(),
    );
    let copies = [Some(postgres[1].url()), Some(format!("{}?timezone=-05:00", mysql[1].url())), None];
    for (from, original) in [postgres[0].url(), mysql[0].url()].iter().map(String::as_str).enumerate() {
        for (to, copy) in copies.iter().enumerate() {
            types_are_compared_exactly((original, from), (copy.clone(), to));
            rows_are_matched_in_any_order((original, from), (copy.clone(), to));
        }
    }
}

#[test]
fn differences_are_exact_between_postgres_mysql_and_sqlite() {
    between_all_databases(Flavor::MySql);
}

#[test]
fn differences_are_exact_with_mariadb() {
    between_all_databases(Flavor::MariaDb);
}

/// More than a scan keeps without a match, in rows that are larger than a page.
#[test]
fn each_difference_counts_once_in_tables_that_exceed_the_buffers() {
    let [original, copy] = [Database::new(), Database::new()];
    let table = |collation, rows| {
        format!(
            "CREATE TABLE t (id text COLLATE \"{collation}\" PRIMARY KEY, body text); INSERT INTO t \
             SELECT CASE WHEN n % 2 = 0 THEN 'a' ELSE 'B' END || n, repeat('x', CASE WHEN n % 1000 = 0 THEN 3000000 ELSE 5000 END) \
             FROM generate_series({rows}) AS n"
        )
    };
    query(&original.url(), &table("C", "1, 4000"));
    let job = migrated(Some(copy.url()), &table("en-x-icu", "301, 4200"), "");
    job.rows("UPDATE t SET body = body || 'y' WHERE id ~ '^.3...$'");
    let json = mirror(&job, "verify", &original.url(), &["--json", "--wait", "1ms"]).expect(1).json();
    let counts = ["originalRows", "copyRows", "missing", "surplus", "different"]
        .map(|it| json.at(&format!("/mirrors/0/{it}")).clone());
    assert_eq!(counts, [4000, 3900, 300, 200, 1000]);
    assert_eq!(json.at("/mirrors/0/differences").as_array().unwrap().len(), 60);
}

#[test]
fn difference_stays_in_the_status_until_a_run_is_clean() {
    let original = Database::new();
    let role = original.name();
    let id = |n: u8| format!("00000000-0000-0000-0000-00000000000{n}");
    query(
        &original.url(),
        &format!(
            "CREATE TABLE t (id uuid PRIMARY KEY, mail text, secret text); INSERT INTO t VALUES ('{}', 'a', 'x'), ('{}', 'b', 'y'); \
             CREATE ROLE {role} LOGIN; GRANT SELECT ON t TO {role}; ALTER ROLE {role} SET default_transaction_read_only = on",
            id(1),
            id(2)
        ),
    );
    let url = original.url().replace("//aftercommit@", &format!("//{role}@"));
    let schema = format!(
        "CREATE TABLE t (id text PRIMARY KEY, email text, own int); INSERT INTO t VALUES ('{}', 'z', 1), ('no\u{1b}uuid', 'c', 2)",
        id(1)
    );
    let job = migrated(None, &schema, "exclude = ['secret']\nrename.mail = 'email'");
    let verify = |code| mirror(&job, "verify", &url, &["--wait", "1ms"]).expect(code);
    let status = |code| job.run("status").expect(code);
    let [different, missing] =
        [format!("different: id = {}, in mail", id(1)), format!("missing: id = {}", id(2))];
    verify(1).assert_prints(&[
        &different,
        &missing,
        r"surplus: id = no\u{1b}uuid",
        "execute-snapshot",
        "delete the surplus rows",
    ]);
    job.run("status acknowledge --consumer c").expect(0);
    status(1).assert_prints(&[
        "critical: c has a copy of s that differs",
        "1 missing, 1 surplus and 1 different rows",
    ]);

    job.rows(&format!("UPDATE t SET email = 'a' WHERE own = 1; UPDATE t SET id = '{}' WHERE own = 2", id(2)));
    verify(1);
    assert_eq!(status(1).lines("  detail").len(), 1);
    job.rows("UPDATE t SET email = 'b' WHERE own = 2");
    verify(0).assert_prints(&["t equals public.t; rows compared: 2"]);
    status(0);

    query(&original.url(), "ALTER TABLE t ADD phone text");
    verify(1).assert_prints(&["no column for phone"]);
    query(&original.url(), "ALTER TABLE t ENABLE ROW LEVEL SECURITY");
    verify(3).assert_prints(&["row-level security"]);
    query(&original.url(), &format!("DROP OWNED BY {role}; DROP ROLE {role}"));
}

#[test]
fn original_on_mysql_needs_only_select() {
    crate::mysql::Database::new(Flavor::MySql).run(|url| {
        let user = url.rsplit('/').next().unwrap();
        let table = "CREATE TABLE t (id int PRIMARY KEY); INSERT INTO t VALUES (1)";
        query(url, &format!("{table}; CREATE USER {user}; GRANT SELECT ON t TO {user}"));
        let reader = url.replace("//aftercommit@", &format!("//{user}@"));
        let job = migrated(None, table, "");
        let outputs = ["verify", "check"].map(|command| mirror(&job, command, &reader, &[]));
        query(url, &format!("DROP USER {user}"));
        assert_eq!(outputs.each_ref().map(|it| it.code), [0, 0], "{}{}", outputs[0].all(), outputs[1].all());
    });
}

#[test]
fn original_may_be_a_standby_or_behind_a_pooler() {
    let primary = Node::start(NodeOptions::default()).unwrap();
    let table = "CREATE TABLE t (id int PRIMARY KEY); INSERT INTO t VALUES (1)";
    primary.sql(&format!("{table}, (2)")).unwrap();
    let standby = primary.start_standby().unwrap();
    let pooler = Pooler::start(&primary, 2).unwrap();
    let job = migrated(None, table, "");
    for url in [standby.url(), pooler.url()] {
        assert_eq!(differences(&job, &url), ["missing 2"]);
        mirror(&job, "check", &url, &[]).expect_prints(1, &["wal_level is replica"]);
    }
}

#[test]
fn tables_that_cannot_be_compared_are_refused() {
    let database = Database::new();
    let schema = "CREATE TABLE t (id int PRIMARY KEY, n int); CREATE TABLE keyless (id int, n int); CREATE TABLE other (id int, n int PRIMARY KEY)";
    let job = migrated(Some(database.url()), schema, "");
    for (options, expected) in [
        (&[][..], "found no original of t"),
        (&["--table", "public.t"], "another table than the copy"),
        (&["--table", "keyless"], "has no primary key"),
        (&["--table", "other"], "primary key is (n), but the copy's is (id)"),
        (&["--source", "x"], "no mirror of x"),
    ] {
        mirror(&job, "verify", &database.url(), options).expect_prints(2, &[expected]);
    }
    mirror(&job, "verify", &job.database.replace("postgres:", "sqlite:"), &[])
        .expect_prints(2, &["--original"]);
}

fn event(lsn: usize, id: usize, database: &str) -> String {
    let source = json!({"connector": "postgresql", "db": database, "schema": "public", "table": "orders", "ts_ms": lsn, "lsn": lsn});
    format!("{}\t{}", json!({"id": id}), json!({"op": "c", "after": {"id": id, "n": lsn}, "source": source}))
}

const EVENTS: usize = 60;
const ORDERS: &str = "(id int PRIMARY KEY, n int)";

/// Starts a mirror that needs ten seconds for its backlog of changes to one row.
fn lagging_mirror(original: &Database, copy: &Database) -> (Job, Service) {
    query(
        &original.url(),
        &format!("CREATE TABLE orders {ORDERS}; INSERT INTO orders VALUES (0, 0), (1, {EVENTS})"),
    );
    let job = migrated(
        Some(copy.url()),
        &format!("CREATE TABLE t {ORDERS}; INSERT INTO t VALUES (0, 0)"),
        "rate_limit = 6\nmax_batch = 1",
    );
    job.publish((1..=EVENTS).map(|lsn| event(lsn, 1, original.name())), &[]);
    let mut consumer = job.start(&[]);
    consumer.until("the first event", |_| job.count("t") == 2);
    (job, consumer)
}

/// Without the mirror's progress, lag would count as a difference.
#[test]
fn lag_is_no_difference_after_the_grant_that_lets_it_read_the_progress() {
    let original = Database::new();
    let copy = Database::new();
    let (job, _consumer) = lagging_mirror(&original, &copy);
    let role = copy.name();
    job.rows(&format!(
        "CREATE ROLE {role} LOGIN; GRANT ALL ON ALL TABLES IN SCHEMA public TO {role}; REVOKE ALL ON inbox_mirror FROM {role}"
    ));
    let as_role = copy.url().replace("//aftercommit@", &format!("//{role}@"));
    let options = ["--database", &as_role, "--table", "orders", "--wait", "4s"];
    let verify = || mirror(&job, "verify", &original.url(), &options);
    let grant = format!("GRANT SELECT ON public.inbox_mirror TO {role}");
    verify().expect_prints(3, &[&grant]);
    job.rows(&grant);
    let output = verify();
    job.rows(&format!("DROP OWNED BY {role}; DROP ROLE {role}"));
    output.expect_prints(0, &["t equals public.orders"]);
}

/// The backlog takes several times the wait, and one row changes in both tables without ever being equal.
#[test]
fn lag_is_no_difference() {
    let original = Database::new();
    let copy = Database::new();
    let (job, _consumer) = lagging_mirror(&original, &copy);
    job.rows("UPDATE t SET n = -1 WHERE id = 0");
    let is_done = AtomicBool::new(false);
    let output = std::thread::scope(|scope| {
        scope.spawn(|| {
            while !is_done.load(Ordering::Relaxed) {
                query(&original.url(), "UPDATE orders SET n = n + 1 WHERE id = 0");
                job.rows("UPDATE t SET n = n - 1 WHERE id = 0");
            }
        });
        let output = mirror(&job, "verify", &original.url(), &["--wait", "4s"]);
        is_done.store(true, Ordering::Relaxed);
        output
    });
    output.expect_prints(0, &["t equals public.orders", "and so was not compared: 1"]);
    assert_eq!(job.rows("SELECT n::text FROM t WHERE id = 1"), [EVENTS.to_string()]);
    job.rows(&format!("CREATE TABLE orders {ORDERS}"));
    mirror(&job, "verify", &copy.url(), &[]).expect_prints(2, &["are from the database"]);
}
