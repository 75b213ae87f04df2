//! The values that `consume` binds on MySQL are exact, or refused.

use serde_json::json;

use super::client::{Client, SETTLING, consume};
use super::on_both_servers;
use crate::init::{init_and_try, try_samples};
use crate::job::Job;

on_both_servers!(
    values_are_exact_and_invalid_ones_are_named: |url| crate::consume::values_are_exact_and_invalid_ones_are_named(url, ["decimal(30, 2)", "char(36)", "text"]),
    values_are_stored_exactly_or_dead_lettered: super::columns,
    non_numeric_text_selects_no_row: super::conditions,
    long_value_passes_through_a_derived_table: super::long_values,
    decimal_acts_like_its_literal: super::decimals,
    date_column_treats_a_decimal_like_its_literal: super::decimal_dates,
    init_maps_the_column_types: super::init,
);

/// A column's type, the parameter's type, the message's JSON, and what is stored; `None` if the message is dead-lettered.
const COLUMNS: [(&str, &str, &str, Option<&str>); 25] = [
    ("varchar(3)", "text", r#""é😀\\""#, Some("é😀\\")),
    ("varchar(3)", "text", r#""long""#, None),
    ("varchar(3) CHARACTER SET latin1", "text", r#""😀""#, None),
    ("enum('a', 'b')", "text", r#""c""#, None),
    ("int", "text", r#""12abc""#, None),
    ("int", "integer", "2147483648", None),
    ("int unsigned", "integer", "-1", None),
    ("bigint", "text", r#""9007199254740993""#, Some("9007199254740993")),
    ("bigint unsigned", "decimal", "18446744073709551615", Some("18446744073709551615")),
    ("decimal(4, 2)", "decimal", "100", None),
    ("decimal(65, 0)", "decimal", "1e400", None),
    ("text", "decimal", "12345678901234567890.10", Some("12345678901234567890.10")),
    ("text", "decimal", "1e400", Some("1e400")),
    ("double", "decimal", "1.5e-40", Some("1.5e-40")),
    ("boolean", "boolean", "true", Some("1")),
    ("varbinary(2)", "base64", r#""YQBi""#, None),
    ("varbinary(3)", "base64", r#""YQBi""#, Some("a\0b")),
    ("json", "json", r#"{"a": "é"}"#, Some(r#"{"a": "é"}"#)),
    ("datetime(3)", "epoch_millis", "1700001201500", Some("2023-11-14 22:33:21.500")),
    ("timestamp", "rfc3339", r#""2026-04-03T01:00:00+02:00""#, Some("2026-04-02 23:00:00")),
    ("datetime", "text", r#""2026-04-03T01:00:00Z""#, None),
    ("datetime", "text", "1700001201", None),
    ("date", "text", r#""2026-02-30""#, None),
    ("date", "epoch_days", "20546", Some("2026-04-03")),
    ("time(3)", "time_millis", "3723004", Some("01:02:03.004")),
];

fn columns(url: &str) {
    let (mut columns, mut config) =
        (String::new(), "id = '/n'\ntype = '/n'\nmax_batch = 100\nblocking_keys = false\n".to_owned());
    for (n, (column, kind, ..)) in COLUMNS.iter().enumerate() {
        columns += &format!(", c{n} {column} NULL");
        config +=
            &format!("[on.{n}]\nsql = 'INSERT INTO t (n, c{n}) VALUES ({n}, :x)'\nparams.x.{kind} = '/x'\n");
    }
    let job = Job::new(Some(url.to_owned()), &format!("CREATE TABLE t (n int{columns})"), &config);
    job.publish(
        COLUMNS.iter().enumerate().map(|(n, (_, _, json, _))| format!(r#"{{"n":{n},"x":{json}}}"#)),
        &[],
    );
    let mut consumer = job.start(&[]);
    let last = format!("SELECT n FROM t WHERE n = {}", COLUMNS.len() - 1);
    consumer.until("the last message", |_| !job.rows(&last).is_empty());
    let log = consumer.stop();
    for (n, case @ (.., expected)) in COLUMNS.iter().enumerate() {
        assert_eq!(
            job.rows(&format!("SELECT c{n} FROM t WHERE n = {n}")),
            expected.as_slice(),
            "{case:?}\n{log}"
        );
    }
    let refused = COLUMNS.iter().filter(|(.., stored)| stored.is_none()).count();
    assert!(log.contains(&format!("retried 0, dead-lettered {refused}\n")), "{log}");
}

fn conditions(url: &str) {
    let config = "id = '/x'\n[on.'*']\nsql = 'DELETE FROM t WHERE id = :x'\nparams.x.text = '/x'";
    let job = Job::new(
        Some(url.to_owned()),
        "CREATE TABLE t (id int PRIMARY KEY); INSERT INTO t VALUES (0), (7), (12)",
        config,
    );
    job.publish(["12abc", "abc", "7"].map(|x| json!({ "x": x }).to_string()), &[]);
    let mut consumer = job.start(&[]);
    consumer.until("the last message", |_| job.rows("SELECT id FROM t WHERE id = 7").is_empty());
    let log = consumer.stop();
    assert!(
        log.contains("retried 0, dead-lettered 2\n") && log.contains("which binds the field /x"),
        "{log}"
    );
    assert_eq!(job.rows("SELECT id FROM t ORDER BY id"), ["0", "12"]);
}

fn long_values(url: &str) {
    let config = format!(
        "{SETTLING}id = '/n'\n[on.'*']\nsql = 'INSERT INTO t SELECT * FROM (SELECT :s AS s, :b AS b, :d AS d) AS row_of'\n\
         params = {{ s.text = '/x', b.bytes = '/x', d.decimal = '/d' }}"
    );
    let job =
        Job::new(Some(url.to_owned()), "CREATE TABLE t (s mediumtext, b mediumblob, d decimal(65))", &config);
    consume(&job, vec![json!({ "n": 1, "x": "é".repeat(100_000), "d": "7".repeat(50) }).to_string()]);
    assert_eq!(
        job.rows("SELECT concat_ws(' ', char_length(s), length(b), concat(d) = repeat('7', 50)) FROM t"),
        ["100000 200000 1"]
    );
}

fn decimals(url: &str) {
    let expressions = [
        ":x",
        ":x + 1",
        "i - :x",
        "i * :x",
        "d + :x",
        "i = :x",
        "i < :x",
        "least(:x, i)",
        "coalesce(:x, 0)",
        "round(:x, 1)",
    ];
    let insert = |table: &str, n: &str, x: &str| {
        let columns = Vec::from_iter(expressions.map(|sql| sql.replace(":x", x))).join(", ");
        format!("INSERT INTO {table} SELECT {n}, {columns} FROM operands")
    };
    let names = Vec::from_iter((0..expressions.len()).map(|index| format!("v{index}")));
    let schema = format!(
        "CREATE TABLE operands (i int, d decimal(12, 2)); INSERT INTO operands VALUES (5, 0.1); \
         CREATE TABLE bound (n int, {} decimal(60, 25)); CREATE TABLE literal LIKE bound",
        names.join(" decimal(60, 25), ")
    );
    let config = format!(
        "id = '/n'\n[on.'*']\nsql = '{}'\nparams = {{ n.integer = '/n', x.decimal = '/x' }}",
        insert("bound", ":n", ":x")
    );
    let job = Job::new(Some(url.to_owned()), &schema, &config);
    let values = ["5", "5.4", "-0.2", "12345678901234567890.123456789", "5.0000000000000000001"];
    job.publish(values.iter().enumerate().map(|(n, x)| format!(r#"{{"n":{n},"x":{x}}}"#)), &[]);
    for (n, x) in values.iter().enumerate() {
        job.rows(&insert("literal", &n.to_string(), x));
    }
    let rows =
        |table| job.rows(&format!("SELECT concat_ws(' ', n, {}) FROM {table} ORDER BY n", names.join(", ")));
    job.start(&[])
        .until("all messages", |it| it.log().contains("ERROR") || rows("bound").len() == values.len());
    assert_eq!(rows("bound"), rows("literal"));
}

/// MySQL refuses the fraction, and MariaDB drops it.
fn decimal_dates(url: &str) {
    let config = format!(
        "{SETTLING}id = '/x'\n[on.'*']\nsql = 'INSERT INTO bound VALUES (:x)'\nparams.x.decimal = '/x'"
    );
    let job = Job::new(
        Some(url.to_owned()),
        "CREATE TABLE bound (d date); CREATE TABLE literal LIKE bound",
        &config,
    );
    let (values, mut client) = (["20260101", "20260102.5"], Client::new(url, "DO 0"));
    for value in values {
        let _ = client.apply(&format!("INSERT INTO literal VALUES ({value})"));
    }
    consume(&job, values.map(|x| json!({ "x": x }).to_string()).into());
    let [bound, literal] =
        ["bound", "literal"].map(|it| job.rows(&format!("SELECT concat(d) FROM {it} ORDER BY d")));
    assert!(bound == literal && bound[0] == "2026-01-01", "{bound:?} {literal:?}");
}

fn init(url: &str) {
    let schema = "CREATE TABLE `order` (id bigint unsigned PRIMARY KEY, code varchar(9) UNIQUE, paid boolean, at datetime, \
        data varbinary(9), twice bigint AS (paid * 2))";
    let job = Job::new(Some(url.to_owned()), schema, "");
    let order = |id: u64| json!({"id": id, "code": "a", "paid": true, "at": "2026-04-03T01:00:00+02:00", "data": "YQ==", "twice": 2});
    let (_, tried) = init_and_try(&job, "order", &[order(u64::MAX), order(u64::MAX)]);
    for value in
        [":id = '18446744073709551615'", ":paid = true", ":at = '2026-04-02T23:00:00Z'", ":data = 'a'"]
    {
        assert!(tried.contains(value), "{value}: {tried}");
    }
    // The second has the first one's code, and must not update its row.
    job.home.write("sample.json", format!("{}\n{}", order(1), order(2)));
    let tried = try_samples(&job, "written.toml", &[]).expect(1);
    assert!(tried.out.contains("tried 2 samples, 1 failed"), "{}", tried.all());
}
