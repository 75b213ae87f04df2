//! `mirror check` names each cause, and its fix ends the finding.

use serde_json::{Value, json};
use test_servers::services::{mysql, postgres};

use super::mirror;
use crate::job::Job;
use crate::service::query;

const EXAMPLE: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../../examples/mirror");

const PLAIN: &str = "(id int PRIMARY KEY, n int)";

/// The text and the fix of each error and risk.
fn problems(job: &Job, original: &str, options: &[&str]) -> Vec<[String; 2]> {
    let output = mirror(job, "check", original, &[&["--json"], options].concat());
    let json = output.json();
    let findings = json.at("/findings").as_array().unwrap_or_else(|| panic!("{}", output.all()));
    let text = |it: &Value, name| it[name].as_str().unwrap().to_owned();
    let problems = findings.iter().filter(|it| it["level"] == "error" || it["level"] == "risk");
    let problems = Vec::from_iter(
        problems.map(|it| [format!("{}: {}", text(it, "place"), text(it, "consequence")), text(it, "fix")]),
    );
    assert_eq!(output.code, i32::from(!problems.is_empty()), "{}", output.all());
    problems
}

/// Returns the fix.
fn only_problem(job: &Job, original: &str, options: &[&str], expected: &str) -> String {
    let found = problems(job, original, options);
    assert!(matches!(&found[..], [[what, _]] if what.contains(expected)), "expected {expected}: {found:#?}");
    found[0][1].clone()
}

fn logical_node() -> postgres::Node {
    postgres::Node::start(postgres::NodeOptions { extra_config: "wal_level = logical" }).unwrap()
}

#[test]
fn each_property_of_an_original_on_postgres_is_named() {
    let node = logical_node();
    let url = node.url();
    let job = Job::new(None, "CREATE TABLE t (id int PRIMARY KEY, n text)", "mirror = 't'");
    let partitioned = format!(
        "{PLAIN} PARTITION BY HASH (id); CREATE TABLE part PARTITION OF t FOR VALUES WITH (MODULUS 1, REMAINDER 0)"
    );
    let with =
        |column: &str| format!("(id int PRIMARY KEY, n {column}); ALTER TABLE t REPLICA IDENTITY FULL");
    let holding =
        |column: &str, value: &str| format!("{}; INSERT INTO t VALUES (1, '{value}')", with(column));
    let all = "FOR TABLE t WITH (publish_via_partition_root = true)";
    // The table, its publication, the finding, and whether the fix is a complete statement.
    let cases = [
        (partitioned.clone(), "FOR TABLE t", "under the names of its partitions", true),
        (partitioned.clone(), "FOR ALL TABLES", "under the names of its partitions", true),
        (
            format!("{partitioned}; ALTER TABLE part REPLICA IDENTITY NOTHING"),
            all,
            "identity of part lacks",
            true,
        ),
        (PLAIN.to_owned(), "", "in no publication", false),
        (
            PLAIN.to_owned(),
            "FOR TABLE t WITH (publish = 'insert, update, delete')",
            "omits a kind of change",
            true,
        ),
        (PLAIN.to_owned(), "FOR TABLE t WHERE (id > 1)", "do not match (id > 1)", true),
        (PLAIN.to_owned(), "FOR TABLE t (id)", "column list for t omits n", true),
        (format!("{PLAIN}; CREATE TABLE child () INHERITS (t)"), all, "child inherits", false),
        (format!("{PLAIN}; ALTER TABLE t REPLICA IDENTITY NOTHING"), all, "identity of t lacks", true),
        (
            format!(
                "{PLAIN}; ALTER TABLE t ALTER n SET NOT NULL; CREATE UNIQUE INDEX i ON t (n); ALTER TABLE t REPLICA IDENTITY USING INDEX i"
            ),
            all,
            "identity of t lacks",
            true,
        ),
        ("(id int, n int)".to_owned(), all, "has no primary key", false),
        ("(id int PRIMARY KEY DEFERRABLE, n int)".to_owned(), all, "is deferrable", false),
        (
            "(id int PRIMARY KEY, n real[])".to_owned(),
            all,
            "column t.n: when another column is updated",
            true,
        ),
        (with("int GENERATED ALWAYS AS (id * 2) STORED"), all, "it is generated", false),
        (with("int[][]"), all, "several dimensions", false),
        (with("timetz"), all, "loses its offset", false),
        (with("interval[]"), all, "does not publish an array", false),
        (with("pg_lsn"), all, "arrives as bytes", false),
        (holding("int[]", "{{1}}"), all, "several dimensions", false),
        (holding("numeric[]", "{NaN}"), all, "NaN", false),
        (holding("date", "0044-03-15 BC"), all, "Julian", false),
        (
            "(id int PRIMARY KEY, n int, added int)".to_owned(),
            all,
            "column t.added: the copy has no column",
            false,
        ),
        (
            format!("{PLAIN}; COMMIT; SELECT 'x' FROM pg_create_logical_replication_slot('old', 'pgoutput')"),
            all,
            "nothing reads the slot old",
            false,
        ),
    ];
    for (table, publication, expected, is_statement) in cases {
        query(&url, "DROP PUBLICATION IF EXISTS p; DROP TABLE IF EXISTS t CASCADE");
        query(&url, &format!("CREATE TABLE t {table}; CREATE PUBLICATION p {publication}"));
        let fix = only_problem(&job, &url, &[], expected);
        if is_statement {
            query(&url, fix.strip_prefix("run ").unwrap());
            assert_eq!(problems(&job, &url, &[]), [[""; 2]; 0], "after {fix}");
        }
    }
}

#[test]
fn copy_that_is_narrower_than_the_original_is_named() {
    let original = crate::database::Database::new();
    let copy = crate::database::Database::new();
    let columns = [
        ["bigint", "int"],
        ["numeric(14,4)", "numeric(12,2)"],
        ["numeric(12,2)", "numeric(11,2)"],
        ["varchar(9)", "varchar(8)"],
        ["timestamptz", "timestamptz(3)"],
        ["float8", "real"],
        ["int", "int NOT NULL"],
        ["int[]", "smallint[]"],
    ];
    // Each pair is also there in reverse, where the copy is the wider one.
    let table = |side: usize| {
        let pairs = columns
            .iter()
            .enumerate()
            .map(|(n, it)| format!(", c{n} {}, wider{n} {}", it[side], it[1 - side]));
        format!(
            "CREATE TABLE t (id int PRIMARY KEY{}); ALTER TABLE t REPLICA IDENTITY FULL",
            String::from_iter(pairs)
        )
    };
    query(&original.url(), &table(0));
    let job = Job::new(Some(copy.url()), &table(1), "mirror = 't'");
    let found = problems(&job, &original.url(), &[]);
    let places = found.iter().filter_map(|[what, _]| what.strip_prefix("column t.")?.split(':').next());
    assert_eq!(Vec::from_iter(places), Vec::from_iter((0..columns.len()).map(|n| format!("c{n}"))));
    assert!(found.iter().any(|[what, _]| what.contains("wal_level is replica")), "{found:?}");
}

/// Writes the printed configuration with these changes to connector.json.
fn write_connector(job: &Job, printed: &str, changes: &Value) {
    let mut connector: Value = serde_json::from_str(printed).unwrap();
    connector["config"].as_object_mut().unwrap().extend(changes.as_object().unwrap().clone());
    job.home.write("connector.json", connector.to_string());
}

#[test]
fn printed_setup_is_the_examples_and_each_harmful_change_of_it_is_named() {
    let node = logical_node();
    node.sql("CREATE DATABASE shop").unwrap();
    let url = format!("{}/shop", node.url().rsplit_once('/').unwrap().0);
    let example = |name| std::fs::read_to_string(format!("{EXAMPLE}/{name}")).unwrap();
    let job = Job::new(
        Some(url.clone()),
        &example("schema.sql"),
        "source = 'shop.public.products'\nmirror = 'products_copy'",
    );
    let [statements, printed] =
        ["publication", "connector"].map(|it| mirror(&job, "check", &url, &["--print", it]).expect(0).out);
    assert_eq!(statements, example("publication.sql"));
    assert_eq!(printed.replace(&node.port().to_string(), "5432"), example("connector.json"));
    let guide = example("../../docs/guides/mirror.md");
    assert!(guide.contains(&statements), "the guide shows other statements");
    query(&url, &statements);

    let options = ["--connector", "connector.json"];
    write_connector(&job, &printed, &json!({}));
    assert_eq!(problems(&job, &url, &options), [[""; 2]; 0]);
    let flatten = "io.debezium.transforms.ExtractNewRecordState";
    for (changes, expected) in [
        (json!({"skipped.operations": null}), "TRUNCATE"),
        (json!({"unavailable.value.placeholder": "__Debezium_unavailable_value"}), "stores the placeholder"),
        (json!({"database.dbname": "Shop"}), "another database"),
        (json!({"snapshot.mode": "no_data"}), "no snapshot"),
        (json!({"decimal.handling.mode": "double"}), "rounded"),
        (json!({"time.precision.mode": "connect"}), "rounded"),
        (json!({"errors.tolerance": "all"}), "skips an event"),
        (json!({"slot.drop.on.stop": true}), "are lost"),
        (json!({"heartbeat.action.query": null}), "retains all WAL"),
        (json!({"heartbeat.action.query": "SELECT 1"}), "changes none of its tables"),
        (json!({"value.converter.replace.null.with.default": null}), "column's default"),
        (
            json!({"value.converter": "io.confluent.connect.avro.AvroConverter"}),
            "ignore.default.for.nullables",
        ),
        (
            json!({"transforms": "f", "transforms.f.type": flatten, "transforms.f.replace.null.with.default": false}),
            "drops each TRUNCATE",
        ),
        (json!({"table.include.list": "public.product"}), "public.products is not published"),
        (json!({"column.exclude.list": r".*\.price"}), "products.price is not published"),
        (
            json!({"column.mask.hash.SHA-256.with.salt.secret": "public.products.name"}),
            "SHA-256: public.products.name",
        ),
        (json!({"message.key.columns": "public.products:name"}), "another key"),
        (json!({"unavailable.value.placeholder": "?"}), "stores the placeholder"),
        (json!({"database.dbname": "other"}), "another database"),
        (
            json!({"connector.class": "io.debezium.connector.mongodb.MongoDbConnector"}),
            "not the tested connector",
        ),
    ] {
        write_connector(&job, &printed, &changes);
        only_problem(&job, &url, &options, expected);
    }
    query(&url, "ALTER TABLE products ADD embedding real[]");
    job.configure("source = 'shop.public.products'\nmirror = 'products_copy'\nexclude = ['embedding']");
    write_connector(&job, &printed, &json!({}));
    only_problem(&job, &url, &options, "the connector still converts it");
    write_connector(&job, &mirror(&job, "check", &url, &["--print", "connector"]).expect(0).out, &json!({}));
    assert_eq!(problems(&job, &url, &options), [[""; 2]; 0]);

    job.home.write("connector.json", "{\"database.password\": \"secret\"");
    let refused = mirror(&job, "check", &url, &options).expect(2);
    refused.assert_prints(&["not JSON"]);
    assert!(!refused.all().contains("secret"));
}

fn each_property_of_an_original_is_named(flavor: mysql::Flavor) {
    let extra_config = "log_bin = binlog\nbinlog_format = ROW\nsql_mode = ''";
    let node = mysql::Node::start(mysql::NodeOptions { flavor, extra_config }).unwrap();
    let url = node.url();
    query(
        &url,
        "CREATE TABLE parent (id int PRIMARY KEY); CREATE TABLE t (id int PRIMARY KEY, n bigint unsigned, day date)",
    );
    let job = Job::new(None, "CREATE TABLE t (id int PRIMARY KEY, n text, day text)", "mirror = 't'");
    let printed = mirror(&job, "check", &url, &["--print", "connector"]).expect(0).out;
    query(&url, &mirror(&job, "check", &url, &["--print", "publication"]).expect(0).out);
    let options = ["--connector", "connector.json"];
    for (changes, expected) in [
        (json!({"enable.time.adjuster": null}), "arrives as 2001-01-01"),
        (json!({"bigint.unsigned.handling.mode": "long"}), "negative number"),
    ] {
        write_connector(&job, &printed, &changes);
        only_problem(&job, &url, &options, expected);
    }
    write_connector(&job, &printed, &json!({}));
    for (change, expected, undo) in [
        ("SET GLOBAL binlog_format = MIXED", "binlog_format is MIXED", "SET GLOBAL binlog_format = ROW"),
        (
            "SET GLOBAL binlog_row_image = MINIMAL",
            "binlog_row_image is MINIMAL",
            "SET GLOBAL binlog_row_image = FULL",
        ),
        ("SET sql_mode = ''; INSERT INTO t VALUES (1, 1, '2026-00-00')", "zero dates", "DELETE FROM t"),
        ("ALTER TABLE t MODIFY day date INVISIBLE", "day is invisible", "ALTER TABLE t MODIFY day date"),
        (
            "ALTER TABLE t ADD CONSTRAINT k FOREIGN KEY (id) REFERENCES parent (id) ON DELETE CASCADE",
            "foreign key k",
            "ALTER TABLE t DROP FOREIGN KEY k",
        ),
    ] {
        query(&url, change);
        only_problem(&job, &url, &options, expected);
        query(&url, undo);
    }
    assert_eq!(problems(&job, &url, &options), [[""; 2]; 0]);
}

#[test]
fn each_property_of_an_original_on_mysql_is_named() {
    each_property_of_an_original_is_named(mysql::Flavor::MySql);
}

#[test]
fn each_property_of_an_original_is_named_on_mariadb() {
    each_property_of_an_original_is_named(mysql::Flavor::MariaDb);
}
