//! `init` and `consume --try`.

use std::fs;

use crate::job::Job;
use crate::run::Ended;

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

fn init(job: &Job, sample: &str, more: &[&str]) -> Ended {
    fs::write(job.home.path("sample.json"), sample).unwrap();
    job.home.run(&[&["init", "--sample", "sample.json", "--database", &job.database], more].concat())
}

fn try_samples(job: &Job, config: &str, more: &[&str]) -> Ended {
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
        let ended = init(&job, sample, options).expect(2);
        assert!(ended.err.contains(expected), "{}", ended.all());
    }
}

fn failing_sample_is_explained_and_the_others_run(database: Option<String>) {
    let config = r#"id = "/event"
[on.created]
sql = "INSERT INTO products (id, \"Full Name\") VALUES (:id, 'x')"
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

#[test]
fn on_sqlite() {
    written_config_runs_its_sample_and_changes_nothing(None);
    failing_sample_is_explained_and_the_others_run(None);
}

#[cfg(feature = "postgres")]
#[test]
fn on_postgres() {
    for test in
        [written_config_runs_its_sample_and_changes_nothing, failing_sample_is_explained_and_the_others_run]
    {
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
