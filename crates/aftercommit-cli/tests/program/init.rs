//! `init` and `consume --try`.

use std::fs;

use serde_json::{Value, json};

use crate::job::Job;
use crate::run::Output;

const SCHEMA: &str = r#"CREATE TABLE products (id int PRIMARY KEY, "Full Name" text NOT NULL, price numeric(12,2), released date, seen int DEFAULT 0)"#;

/// As Kafka's console consumer prints them with their keys.
const CHANGES: &str = "\
{\"id\":1}\t{\"before\":null,\"after\":{\"id\":1,\"full_name\":\"a\\u001b\",\"price\":\"B1vNFQ==\",\"released\":20546},\"op\":\"r\"}
{\"id\":2}\t{\"before\":null,\"after\":{\"id\":2,\"full_name\":\"b\",\"price\":null,\"released\":null},\"op\":\"c\"}
{\"id\":2}\t{\"before\":{\"id\":2},\"after\":null,\"op\":\"d\"}
{\"id\":2}\tnull
";

const EVENT: &str = r#"{
  "id": "evt_1",
  "type": "product.created",
  "data": { "object": { "id": 7, "fullName": "it's", "price": 1.10, "released": "2026-04-03" } }
}"#;

fn init(job: &Job, sample: &str, more: &[&str]) -> Output {
    fs::write(job.home.path("sample.json"), sample).unwrap();
    job.home.run(&[&["init", "--sample", "sample.json", "--database", &job.database], more].concat())
}

pub(crate) fn try_samples(job: &Job, config: &str, more: &[&str]) -> Output {
    job.home.run(
        &[&["consume", "--config", config, "--try", "sample.json", "--database", &job.database], more]
            .concat(),
    )
}

fn written_config_runs_its_sample_and_changes_nothing(database: Option<String>) {
    let job = Job::new(database, SCHEMA, "");
    let expected = [
        (
            CHANGES,
            &[
                "type r\n",
                ":price = '1234567.89'",
                ":released = '2026-04-03'",
                "DELETE at line",
                ": 1 row",
                "type tombstone\n  no statements",
            ][..],
        ),
        (
            EVENT,
            &[
                "sample.json:1: id evt_1, type product.created, key 7\n",
                ":Full_Name = 'it''s'",
                ":price = '1.10'",
                ": 1 row",
            ],
        ),
    ];
    for (index, (sample, lines)) in expected.into_iter().enumerate() {
        let file = format!("{index}.toml");
        init(&job, sample, &["--table", "products", "--output", &file]).expect(0);
        assert!(
            fs::read_to_string(job.home.path(&file))
                .unwrap()
                .contains("# Not in the sample, and so not written: ")
        );
        let tried = try_samples(&job, &file, &[]).expect(0).out;
        for line in lines {
            assert!(
                tried.contains(line) && !tried.contains("0 rows") && !tried.contains('\u{1b}'),
                "{line}: {tried}"
            );
        }
    }
    assert_eq!(job.rows("SELECT 'x' FROM products").len(), 0);
    for (sample, options, expected) in [
        (EVENT, &["--table", "products", "--output", "0.toml"][..], "failed to create 0.toml"),
        (EVENT, &["--table", "prodcuts"], "the table prodcuts does not exist"),
        (r#"{"a": 1}"#, &["--table", "products"], "no field of the sample is named like a column"),
        ("{\n\"a\": 1,\n}", &["--table", "products"], "sample.json:3: invalid JSON"),
        ("", &["--table", "products"], "sample.json is empty"),
    ] {
        let output = init(&job, sample, options).expect(2);
        assert!(output.err.contains(expected), "{}", output.all());
    }
}

/// Returns the stderr of `init`, and the stdout of `--try` with the file that it wrote.
pub(crate) fn init_and_try(job: &Job, table: &str, samples: &[Value]) -> (String, String) {
    let samples: String = samples.iter().map(|sample| format!("{sample}\n")).collect();
    let written = init(job, &samples, &["--table", table]).expect(0);
    fs::write(job.home.path("written.toml"), &written.out).unwrap();
    (written.err, try_samples(job, "written.toml", &[]).expect(0).out)
}

fn connect_schema_gives_units_and_scales(database: Option<String>) {
    let job = Job::new(
        database,
        "CREATE TABLE t (id int PRIMARY KEY, price numeric(12,2), at timestamp, opens time)",
        "",
    );
    let change =
        json!({"after": {"id": 1, "price": "MDk=", "at": 86_400_000_000_u64, "opens": 3_600_000}, "op": "c"});
    let fields = json!([
        {"field": "id", "type": "int32"},
        {"field": "price", "type": "bytes", "name": "org.apache.kafka.connect.data.Decimal", "parameters": {"scale": "3"}},
        {"field": "at", "type": "int64", "name": "io.debezium.time.MicroTimestamp"},
        {"field": "opens", "type": "int32", "name": "io.debezium.time.Time"},
    ]);
    let schema =
        json!({"type": "struct", "fields": [{"field": "after", "type": "struct", "fields": fields}]});
    let (printed, tried) = init_and_try(&job, "t", &[json!({"schema": schema, "payload": change})]);
    for value in [":price = '12.345'", ":at = '1970-01-02T00:00:00Z'", ":opens = '01:00:00'"] {
        assert!(tried.contains(value), "{value}: {tried}");
    }
    assert!(!printed.contains("warning"), "{printed}");
    let (printed, _) = init_and_try(&job, "t", &[change]);
    assert!(printed.contains("does not state the unit or scale of price, at, opens"), "{printed}");
}

fn guess_gives_the_right_value_or_refuses_it(database: Option<String>) {
    let schema =
        "CREATE TABLE t (id int PRIMARY KEY, at timestamp(3), opens time(3), due date, n numeric(9))";
    let job = Job::new(database, schema, "");
    let change = |column: &str, value: Value| {
        let mut row = json!({"id": 1, "at": null, "opens": null, "due": null, "n": null});
        row[column] = value;
        json!({"after": row, "op": "c", "source": {"connector": "postgresql"}})
    };
    let plain = |column: &str, value: Value| json!({"id": 1, column: value});
    let millis = 1_782_900_000_000_u64;
    // The sample, a later message, and the value that it binds, if any.
    for (sample, message, expected) in [
        (change("opens", Value::Null), change("opens", json!(37_800_000)), Some("'10:30:00'")),
        (change("due", Value::Null), change("due", json!(20_546)), Some("'2026-04-03'")),
        (change("n", Value::Null), change("n", json!("B88=")), Some("'1999'")),
        (change("n", Value::Null), change("n", json!("1999")), None),
        (change("at", json!(0)), change("at", json!(millis * 1000)), None),
        (change("at", json!(0)), change("at", json!(millis / 1000)), None),
        (change("at", json!(0)), change("at", json!(millis)), Some("'2026-07-01T10:00:00Z'")),
        (
            change("at", json!(253_402_300_799_000_u64)),
            change("at", json!(millis)),
            Some("'2026-07-01T10:00:00Z'"),
        ),
        (plain("due", json!(20_260_403)), plain("due", json!(20_260_403)), None),
        (plain("opens", json!(3600)), plain("opens", json!(3600)), None),
    ] {
        init(&job, &sample.to_string(), &["--table", "t", "--output", "written.toml"]).expect(0);
        fs::write(job.home.path("sample.json"), message.to_string()).unwrap();
        let tried = try_samples(&job, "written.toml", &[]).expect(i32::from(expected.is_none()));
        assert!(tried.out.contains(expected.unwrap_or("remove `guessed`")), "{sample}: {}", tried.all());
        fs::remove_file(job.home.path("written.toml")).unwrap();
    }
}

#[test]
fn column_without_a_scale_does_not_imply_zero() {
    let job = Job::new(None, "CREATE TABLE t (id int PRIMARY KEY, price numeric)", "");
    let sample = json!({"after": {"id": 1, "price": "B88="}, "op": "c"}).to_string();
    init(&job, &sample, &["--table", "t", "--output", "written.toml"]).expect(0);
    assert!(try_samples(&job, "written.toml", &[]).expect(1).out.contains("set the parameter's `scale`"));
}

fn column_gets_the_field_of_its_own_name(database: Option<String>) {
    let job = Job::new(
        database,
        "CREATE TABLE users (id int PRIMARY KEY, user_id int, name text, settings jsonb)",
        "",
    );
    let user = json!({"username": "ann1", "name": "Ann", "user_id": 2, "id": 1, "settings": "{\"a\":1}"});
    let (_, tried) = init_and_try(&job, "users", &[user]);
    for value in [":id = 1\n", ":name = 'Ann'", ":settings = '{\"a\":1}'"] {
        assert!(tried.contains(value), "{value}: {tried}");
    }
}

fn flattened_change_event_deletes_its_row(database: Option<String>) {
    let job = Job::new(database, SCHEMA, "");
    let change = |deleted| json!({"id": 1, "full_name": "a", "__deleted": deleted});
    let (_, tried) = init_and_try(&job, "products", &[change("false"), change("true")]);
    assert!(tried.lines().any(|line| line.starts_with("  DELETE") && line.ends_with(": 1 row")), "{tried}");
}

fn mirror_keeps_a_value_that_the_change_event_omits(database: Option<String>) {
    let (id, binary) = match database.as_deref() {
        Some(url) if url.starts_with("mysql:") => ("AUTO_INCREMENT", "blob"),
        Some(_) => ("GENERATED ALWAYS AS IDENTITY", "bytea"),
        None => ("", "blob"),
    };
    // The constraint fails the second sample if it overwrites a value.
    let schema = format!(
        "CREATE TABLE t (id int {id} PRIMARY KEY, note varchar(5000), doc jsonb, image {binary}, n int, \
         is_unchanged int GENERATED ALWAYS AS (CASE WHEN note = 'a' AND CAST(doc AS char(3)) = '[1]' AND length(image) = 1 THEN 1 ELSE 0 END) STORED UNIQUE); \
         INSERT INTO t (note) VALUES ('other')"
    );
    let job = Job::new(database, &schema, "");
    let omitted = "__debezium_unavailable_value";
    let rows = [
        json!({"id": 5, "note": "a", "doc": "[1]", "image": "AQ==", "n": 1}),
        json!({"id": 5, "note": omitted, "doc": omitted, "image": "X19kZWJleml1bV91bmF2YWlsYWJsZV92YWx1ZQ==", "n": 2}),
    ];
    let (_, tried) = init_and_try(&job, "t", &rows.map(|row| json!({"after": row, "op": "u"})));
    // MySQL counts an updated row twice.
    assert_eq!(tried.replace(": 2 rows", ": 1 row").matches(": 1 row").count(), 2, "{tried}");
}

fn failing_sample_is_explained_and_the_others_run(database: Option<String>) {
    let config = r#"id = "/event"
[on.created]
sql = "INSERT INTO products VALUES (:id, 'x', NULL, NULL, 0)"
params.id.integer = "/id"
"#;
    let job = Job::new(database, SCHEMA, config);
    let samples = [("a", "1"), ("a", "1"), ("a", "2"), ("b", "1"), ("c", "\"x\""), ("d", "2")];
    fs::write(
        job.home.path("sample.json"),
        samples.map(|(event, id)| format!("{{\"event\":\"{event}\",\"id\":{id}}}\n")).concat(),
    )
    .unwrap();
    let tried = try_samples(&job, "c.toml", &["--type", "created"]).expect(1);
    let results = Vec::from_iter(tried.lines("  ").into_iter().filter(|line| !line.starts_with("  :")));
    let expected = [
        "  INSERT at line 7: 1 row",
        "  skipped as a duplicate of line 1",
        "  would be skipped as a duplicate of line 1, which is a different message",
        "  would be retried: ",
        "  would be dead-lettered: the field /id is not a signed 64-bit integer",
        "  INSERT at line 7: 1 row",
    ];
    assert!(
        results.len() == 6 && results.iter().zip(expected).all(|(line, start)| line.starts_with(start)),
        "{}",
        tried.all()
    );
    assert!(tried.out.ends_with("tried 6 samples, 3 failed; all changes were rolled back\n"));
    assert!(job.rows("SELECT 'x' FROM products").is_empty() && !job.home.path("queue.db").exists());
}

pub(crate) const TESTS: [fn(Option<String>); 7] = [
    guess_gives_the_right_value_or_refuses_it,
    written_config_runs_its_sample_and_changes_nothing,
    connect_schema_gives_units_and_scales,
    column_gets_the_field_of_its_own_name,
    flattened_change_event_deletes_its_row,
    mirror_keeps_a_value_that_the_change_event_omits,
    failing_sample_is_explained_and_the_others_run,
];

#[test]
fn init_and_try_work_on_sqlite() {
    for test in TESTS {
        test(None);
    }
}

#[cfg(feature = "postgres")]
#[test]
fn debezium_interval_is_in_microseconds() {
    let database = crate::database::Database::new();
    let job = Job::new(
        Some(database.url()),
        "CREATE TABLE t (id int PRIMARY KEY, took interval CHECK (took = '1 hour'))",
        "",
    );
    let (_, tried) =
        init_and_try(&job, "t", &[json!({"after": {"id": 1, "took": 3_600_000_000_u64}, "op": "c"})]);
    assert!(tried.contains(": 1 row"), "{tried}");
}

#[cfg(feature = "postgres")]
#[test]
fn init_and_try_work_on_postgres() {
    for test in TESTS {
        let database = crate::database::Database::new();
        test(Some(database.url()));
    }
}

#[cfg(feature = "rabbitmq")]
#[test]
fn password_is_not_written() {
    let job = Job::new(None, SCHEMA, "");
    let written = init(&job, EVENT, &["--table", "products", "--broker", "amqp://u:hunter2@localhost"]);
    assert!(!written.all().contains("hunter2") && written.out.contains("# broker = "), "{}", written.all());
}
