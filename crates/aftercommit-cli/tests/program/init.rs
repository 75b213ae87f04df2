//! `init` and `consume --try`.

mod mirror;

use serde_json::{Value, json};

use crate::job::Job;
use crate::run::Output;

const SCHEMA: &str = r#"CREATE TABLE products (id int PRIMARY KEY, "Full Name" text NOT NULL, price numeric(12,2), released date, seen int DEFAULT 0)"#;

/// A mirror as `init` wrote it before the key `mirror` existed.
const RELEASED: &str = include_str!("init/released.toml");

const EVENT: &str = r#"{
  "id": "evt_1",
  "type": "product.created",
  "data": { "object": { "id": 7, "fullName": "it's", "price": 1.10, "released": "2026-04-03" } }
}"#;

fn init(job: &Job, sample: &str, more: &[&str]) -> Output {
    job.home.write("sample.json", sample);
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
    init(&job, EVENT, &["--table", "products", "--output", "0.toml"]).expect(0);
    assert!(job.home.read("0.toml").contains("# Not in the sample, and so not written: "));
    try_samples(&job, "0.toml", &[]).expect_prints(
        0,
        &[
            "sample.json:1: id evt_1, type product.created, key 7\n",
            ":Full_Name = 'it''s'",
            ":price = '1.10'",
            ": 1 row",
        ],
    );
    assert_eq!(job.count("products"), 0);
    for (sample, options, expected) in [
        (EVENT, &["--table", "products", "--output", "0.toml"][..], "failed to create 0.toml"),
        (EVENT, &["--table", "prodcuts"], "the table prodcuts does not exist"),
        (r#"{"a": 1}"#, &["--table", "products"], "no field of the sample is named like a column"),
        ("{\n\"a\": 1,\n}", &["--table", "products"], "sample.json:3: invalid JSON"),
        ("", &["--table", "products"], "sample.json is empty"),
    ] {
        init(&job, sample, options).expect_stderr(2, expected);
    }
}

/// Returns the stderr of `init`, and the stdout of `--try` with the file that it wrote.
pub(crate) fn init_and_try(job: &Job, table: &str, samples: &[Value]) -> (String, String) {
    let samples: String = samples.iter().map(|sample| format!("{sample}\n")).collect();
    let written = init(job, &samples, &["--table", table]).expect(0);
    job.home.write("written.toml", &written.out);
    (written.err, try_samples(job, "written.toml", &[]).expect(0).out)
}

fn guess_gives_the_right_value_or_refuses_it(database: Option<String>) {
    let schema = "CREATE TABLE t (id int PRIMARY KEY, at timestamp(3), opens time(3), due date, n numeric(9), price numeric, note text)";
    let job = Job::new(database, schema, "");
    let change = |column: &str, value: Value| {
        json!({"after": {"id": 1, column: value}, "op": "c", "source": {"connector": "postgresql"}})
            .to_string()
    };
    init(&job, &change("at", Value::Null), &["--table", "t", "--output", "mirror.toml"]).expect(0);
    let released =
        if job.database.starts_with("mysql:") { include_str!("init/released_mysql.toml") } else { RELEASED };
    job.home.write("released.toml", released);
    let millis = 1_782_900_000_000_u64;
    for (column, value, expected) in [
        ("opens", json!(37_800_000), Some("10:30:00")),
        ("due", json!(20_546), Some("2026-04-03")),
        ("n", json!("B88="), Some("1999")),
        ("n", json!("1999"), None),
        ("at", json!(millis * 1000), None),
        ("at", json!(millis), Some("2026-07-01 10:00:00")),
    ] {
        job.home.write("sample.json", change(column, value));
        for (config, fix) in [("mirror.toml", "set `types"), ("released.toml", "remove `guessed`")] {
            let tried = try_samples(&job, config, &[]).expect(i32::from(expected.is_none()));
            assert!(tried.out.replace('T', " ").contains(expected.unwrap_or(fix)), "{}", tried.all());
        }
    }
    job.home.write("sample.json", change("at", json!(millis / 1000)));
    try_samples(&job, "released.toml", &[]).expect_prints(1, &["remove `guessed`"]);

    let run_plain = |sample: Value, message: Value| {
        let written = init(&job, &sample.to_string(), &["--table", "t"]).expect(0);
        written.assert_prints(&["does not state the unit of"]);
        job.home.write("plain.toml", written.out);
        job.home.write("sample.json", message.to_string());
        try_samples(&job, "plain.toml", &[])
    };
    for sample in [json!({"id": 1, "due": 20_260_403}), json!({"id": 1, "opens": 3600})] {
        run_plain(sample.clone(), sample).expect_prints(1, &["remove `guessed`"]);
    }
    let tried = run_plain(json!({"id": 1, "at": 253_402_300_799_000_u64}), json!({"id": 1, "at": millis}));
    tried.expect_prints(0, &["'2026-07-01T10:00:00Z'"]);

    let deleted = change("note", json!("a")) + "\n{\"op\":\"d\",\"before\":{\"id\":1}}\nnull";
    job.home.write("sample.json", deleted);
    let tried = try_samples(&job, "released.toml", &[]).expect(0);
    tried.assert_prints(&["DELETE at line", "type tombstone\n  no statements"]);
    assert_eq!(tried.out.matches(": 1 row").count(), 2, "{}", tried.all());
}

#[test]
fn column_without_a_scale_does_not_imply_zero() {
    let job =
        Job::new(None, "CREATE TABLE t (id int PRIMARY KEY, at, opens, due, n, price numeric, note)", "");
    let sample = json!({"after": {"id": 1, "price": "B88="}, "op": "c"}).to_string();
    init(&job, &sample, &["--table", "t", "--output", "mirror.toml"]).expect(0);
    job.home.write("released.toml", RELEASED);
    for (config, fix) in
        [("mirror.toml", "connect_decimal(SCALE)"), ("released.toml", "set the parameter's `scale`")]
    {
        try_samples(&job, config, &[]).expect_prints(1, &[fix]);
    }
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

fn failing_sample_is_explained_and_the_others_run(database: Option<String>) {
    let config = r#"id = "/event"
[on.created]
sql = "INSERT INTO products VALUES (:id, 'x', NULL, NULL, 0)"
params.id.integer = "/id"
"#;
    let job = Job::new(database, SCHEMA, config);
    let samples = [("a", "1"), ("a", "1"), ("a", "2"), ("b", "1"), ("c", "\"x\""), ("d", "2")];
    job.home.write(
        "sample.json",
        samples.map(|(event, id)| format!("{{\"event\":\"{event}\",\"id\":{id}}}\n")).concat(),
    );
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

pub(crate) const TESTS: [fn(Option<String>); 8] = [
    guess_gives_the_right_value_or_refuses_it,
    written_config_runs_its_sample_and_changes_nothing,
    mirror::written_config_mirrors_its_sample,
    mirror::connect_schema_gives_units_and_scales,
    column_gets_the_field_of_its_own_name,
    mirror::flattened_change_event_deletes_its_row,
    mirror::omitted_value_is_kept,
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
