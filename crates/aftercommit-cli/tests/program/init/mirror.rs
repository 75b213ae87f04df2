//! `init`, `publish`, `doctor` and `dlq` for a mirror.

use serde_json::{Value, json};

use super::{SCHEMA, init, init_and_try, try_samples};
use crate::job::Job;

/// As Kafka's console consumer prints them with their keys.
const CHANGES: &str = "\
{\"id\":1}\t{\"before\":null,\"after\":{\"id\":1,\"full_name\":\"a\\u001b\",\"price\":\"B1vNFQ==\",\"released\":20546},\"op\":\"r\"}
{\"id\":2}\t{\"before\":null,\"after\":{\"id\":2,\"full_name\":\"b\",\"price\":null,\"released\":null},\"op\":\"c\"}
{\"id\":2}\t{\"before\":{\"id\":2},\"after\":null,\"op\":\"d\"}
{\"id\":2}\tnull
";

fn configure(job: &Job, table: &str, samples: &str, more: &[&str]) -> String {
    let written =
        init(job, samples, &[&["--table", table, "--broker", "sqlqueue:queue.db"], more].concat()).expect(0);
    assert!(written.out.contains(&format!("\nmirror = \"{table}\"\n")), "{samples}: {}", written.all());
    job.home.write("c.toml", &written.out);
    written.all()
}

/// Publishes the samples, and consumes until each has an inbox record. Returns the log.
fn apply(job: &Job) -> String {
    let published = job.run("publish sample.json --json").expect(0);
    let count = published.json().number("published");
    let mut consumer = job.start(&["--database", &job.database]);
    consumer.until("all events", |_| job.count("inbox_messages") as u64 == count);
    consumer.stop()
}

fn has_other_warnings(printed: &str) -> bool {
    printed.lines().any(|line| line.contains("warning") && !line.contains("have no schema, so"))
}

fn lines(events: &[Value]) -> String {
    String::from_iter(events.iter().map(|event| format!("{event}\n")))
}

pub(super) fn written_config_mirrors_its_sample(database: Option<String>) {
    let job = Job::new(database, SCHEMA, "");
    let printed = configure(&job, "products", CHANGES, &[]);
    assert!(
        printed.contains("# types = ") && !has_other_warnings(&printed) && !printed.contains("retention"),
        "{printed}"
    );
    assert!(printed.contains("warning: the events of products have no schema"), "{printed}");
    let tried = try_samples(&job, "c.toml", &[]).expect(0);
    tried.assert_prints(&["1234567.89", "2026-04-03"]);
    assert!(!tried.out.contains('\u{1b}') && job.rows("SELECT 'x' FROM products").is_empty());
    apply(&job);
    assert_eq!(
        job.rows("SELECT concat(\"Full Name\", price, ' ', released) FROM products"),
        ["a\u{1b}1234567.89 2026-04-03"]
    );
}

pub(super) fn connect_schema_gives_units_and_scales(database: Option<String>) {
    let columns = "price numeric(12,4), at timestamp(6), opens time(6)";
    let job = Job::new(
        database,
        &format!("CREATE TABLE t (id int PRIMARY KEY, {columns}); CREATE TABLE log ({columns})"),
        "",
    );
    let row = json!({"id": 1, "price": "MDk=", "at": 86_400_000_000_u64, "opens": 3_600_000});
    let of_row = json!({"field": "after", "type": "struct", "fields": [
        {"field": "id", "type": "int32"},
        {"field": "price", "type": "bytes", "name": "org.apache.kafka.connect.data.Decimal", "parameters": {"scale": "3"}},
        {"field": "at", "type": "int64", "name": "io.debezium.time.MicroTimestamp"},
        {"field": "opens", "type": "int32", "name": "io.debezium.time.Time"},
    ]});
    let (change, of_change) =
        (json!({"after": row, "op": "c"}), json!({"type": "struct", "fields": [of_row]}));
    // A table without a key gets an INSERT.
    for (table, schema, payload) in [("t", &of_change, &change), ("t", &of_row, &row), ("log", &of_row, &row)]
    {
        let (printed, tried) = init_and_try(&job, table, &[json!({"schema": schema, "payload": payload})]);
        assert!(["12.345", "1970-01-02", "01:00:00"].iter().all(|value| tried.contains(value)), "{tried}");
        assert!(
            !has_other_warnings(&printed) && tried.contains("INSERT at") == (table == "log"),
            "{printed}{tried}"
        );
    }
    let printed = configure(&job, "t", &change.to_string(), &[]);
    assert!(printed.contains("warning: ") && printed.contains("set `types = {"), "{printed}");
}

pub(super) fn flattened_change_event_deletes_its_row(database: Option<String>) {
    let job = Job::new(database, SCHEMA, "");
    let change = |(id, deleted)| json!({"id": id, "full_name": "a", "__deleted": deleted});
    configure(&job, "products", &lines(&[(1, "false"), (2, "false"), (1, "true")].map(change)), &[]);
    apply(&job);
    assert_eq!(job.rows("SELECT CAST(id AS text) FROM products"), ["2"]);
}

pub(super) fn omitted_value_is_kept(database: Option<String>) {
    let (id, binary) = match database.as_deref() {
        Some(url) if url.starts_with("mysql:") => ("AUTO_INCREMENT", "blob"),
        Some(_) => ("GENERATED ALWAYS AS IDENTITY", "bytea"),
        None => ("", "blob"),
    };
    let schema = format!(
        "CREATE TABLE t (id int {id} PRIMARY KEY, note varchar(5000), doc jsonb, image {binary}, n int, \
         size int GENERATED ALWAYS AS (length(image)) STORED)"
    );
    let (job, omitted) = (Job::new(database, &schema, ""), "__debezium_unavailable_value");
    let rows = [
        json!({"id": 5, "note": "a", "doc": "[1]", "image": "AQ==", "n": 1}),
        json!({"id": 5, "note": omitted, "doc": omitted, "image": "X19kZWJleml1bV91bmF2YWlsYWJsZV92YWx1ZQ==", "n": 2}),
    ];
    configure(&job, "t", &lines(&rows.map(|row| json!({"after": row, "op": "u"}))), &[]);
    try_samples(&job, "c.toml", &[]).expect(0);
    apply(&job);
    assert_eq!(job.rows("SELECT concat(id, note, doc, size, n) FROM t"), ["5a[1]12"]);
}

#[cfg(feature = "postgres")]
#[test]
fn interval_is_in_microseconds() {
    let database = crate::database::Database::new();
    let job = Job::new(Some(database.url()), "CREATE TABLE t (id int PRIMARY KEY, took interval)", "");
    configure(&job, "t", r#"{"after": {"id": 1, "took": 3600000000}, "op": "c"}"#, &[]);
    apply(&job);
    assert_eq!(job.rows("SELECT took::text FROM t"), ["01:00:00"]);
}

#[test]
fn each_form_of_change_event_is_recognised() {
    let job = Job::new(None, "CREATE TABLE t (id int PRIMARY KEY); CREATE TABLE log (id int)", "");
    let change = json!({"op": "c", "after": {"id": 1}});
    for sample in [
        json!({"op": "d", "before": {"id": 1}}),
        json!({"op": "t", "source": {"ts_ms": 1}}),
        json!({"op": "c", "after": "{\"id\":1}"}),
        json!({"id": 1, "__op": "u"}),
        json!({"schema": null, "payload": change}),
        json!(change.to_string()),
    ] {
        configure(&job, "t", &sample.to_string(), &[]);
        try_samples(&job, "c.toml", &[]).expect(0);
    }
    init(&job, r#"{"id": 1, "op": "c"}"#, &["--table", "t"]).expect_prints(0, &["INSERT INTO"]);
    assert!(configure(&job, "t", r#"{"id": 1, "new": 2}"#, &["--mirror"]).contains("ADD COLUMN"));
    init(&job, &change.to_string(), &["--table", "log"]).expect_prints(2, &["primary key"]);
}

#[test]
fn avro_sample_gives_a_config_but_cannot_be_run() {
    let (job, row) = (Job::new(None, SCHEMA, ""), json!({"id": 1, "full_name": {"string": "a"}}));
    let printed = configure(
        &job,
        "products",
        &json!({"op": "c", "after": {"shop.products.Value": row}}).to_string(),
        &[],
    );
    assert!(
        printed.contains("set `schema_registry`") && printed.contains(r#"{ "full_name" = "Full Name" }"#),
        "{printed}"
    );
    job.run("consume --check").expect(0);
    try_samples(&job, "c.toml", &[]).expect_prints(2, &["Avro"]);
    job.run("publish sample.json").expect_prints(2, &["Avro"]);
    init(&job, &row.to_string(), &["--table", "products"]).expect_prints(0, &["text = \"/full_name\""]);
}

#[test]
fn published_file_is_applied_once_and_in_order() {
    let job = Job::new(None, "CREATE TABLE t (id int PRIMARY KEY, n int)", "");
    // Lines repeat, and the truncation must follow the rows of every key.
    let row = |id: u32, n: u32| format!("{id}\t{}\n", json!({"id": id, "n": n}));
    let mut file =
        String::from_iter((0..600).map(|n| row(n % 7, n % 2))) + "{\"op\":\"t\",\"source\":{\"ts_ms\":1}}\n";
    file.extend([row(1, 1), row(1, 2), row(1, 1), row(2, 1), "2\tnull\n".to_owned()]);
    let rows = || job.rows("SELECT concat(id, '=', n) FROM t ORDER BY id");
    configure(&job, "t", &file, &[]);
    apply(&job);
    assert_eq!(rows(), ["1=1"]);
    job.rows("UPDATE t SET n = 9");
    configure(&job, "t", &(file + &row(3, 1)), &[]);
    apply(&job);
    assert_eq!(rows(), ["1=9", "3=1"]);
}

#[test]
fn doctor_and_dlq_read_the_config() {
    let job = Job::new(None, "CREATE TABLE t (id int PRIMARY KEY)", "mirror = 't'");
    let mut consumer = job.start(&[]);
    let healthy = job.run("doctor").expect(0).all();
    assert!(!healthy.contains("for ever"), "{healthy}");

    let lines = "[]\n{\"id\":1}";
    job.home.write("in.jsonl", lines);
    job.run("publish in.jsonl").expect_prints(2, &["in.jsonl:1: the body is not a change event"]);
    job.publish_unchecked("s", lines);
    consumer.until("the dead letter", |_| job.run("dlq list").out.contains("not a change event"));
    assert_eq!(job.count("t"), 0);
    job.run("dlq discard --all").expect(0);
    consumer.until("the next event", |_| job.count("t") == 1);
    consumer.stop();

    job.rows("DROP TABLE t");
    job.run("doctor").expect_prints(1, &["cannot mirror t"]);
    job.rows("DROP TABLE inbox_mirror");
    job.run("doctor").expect_prints(1, &["inbox_mirror is missing"]);
}
