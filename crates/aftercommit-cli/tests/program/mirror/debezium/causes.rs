//! `mirror check` against Debezium itself: what it accepts is copied exactly, and what it names makes the copy differ.

use std::collections::BTreeSet;

use serde_json::{Value, json};
use test_servers::services::{connect, kafka, postgres};

use crate::database::Database;
use crate::mirror::{consume, count};
use crate::run::{Home, Output};
use crate::service::{Service, eventually_within, query};

/// An original's server with its connector, and a database for copies.
struct Site {
    home: Home,
    copy: Database,
    worker: connect::Node,
    original: postgres::Node,
    kafka: kafka::Node,
}

impl Site {
    fn start() -> Self {
        let kafka = kafka::Node::start(Default::default()).unwrap();
        let options = connect::NodeOptions { extra_config: "offset.flush.interval.ms=500", java: None };
        let worker = connect::Node::start(&kafka.bootstrap(), options).unwrap();
        let original =
            postgres::Node::start(postgres::NodeOptions { extra_config: "wal_level = logical" }).unwrap();
        original.sql("CREATE ROLE debezium LOGIN REPLICATION").unwrap();
        Self { home: Home::new(), copy: Database::new(), worker, original, kafka }
    }

    /// The name is the consumer's, the connector's and the topic's prefix.
    fn configure(&self, name: &str, table: &str, settings: &str) {
        let config = format!(
            "consumer = '{name}'\nconfirm_new_consumer = true\nsource = '{name}.public.{table}'\nmirror = '{table}'\n\
             connector_keeps_null = true\n{settings}"
        );
        self.home.write("mirror.toml", config);
    }

    fn run(&self, arguments: &[&str]) -> Output {
        let options =
            ["--config", "mirror.toml", "--original", &self.original.url(), "--database", &self.copy.url()];
        self.home.run(&[&["mirror"], arguments, &options].concat())
    }

    fn sql(&self, sql: &str) {
        query(&self.original.url(), sql);
    }

    /// Runs the printed statements with the privileges that they list, and returns the printed connector with these changes. It is also in connector.json.
    fn set_up(&self, changes: &Value) -> Value {
        self.sql(&self.run(&["check", "--print", "publication"]).expect(0).out);
        let mut connector: Value =
            self.run(&["check", "--print", "connector"]).expect(0).out.parse().unwrap();
        self.sql("GRANT SELECT ON ALL TABLES IN SCHEMA public TO debezium; GRANT INSERT, UPDATE ON debezium_signal TO debezium");
        connector["config"].as_object_mut().unwrap().extend(changes.as_object().unwrap().clone());
        self.home.write("connector.json", connector.to_string());
        connector
    }

    fn check(&self) -> Output {
        self.run(&["check", "--connector", "connector.json", "--json"])
    }

    /// Returns once the copy has as many rows as the original.
    fn mirror(&self, connector: &Value, table: &str) -> Service {
        self.worker.add_connector(connector).unwrap();
        let mut mirror =
            Service::spawn(&self.home, &mut consume(&self.home, &self.kafka.bootstrap(), &self.copy));
        mirror.until_logged("consuming from");
        let rows = count(&self.original.url(), table);
        self.until(connector, &mirror, || count(&self.copy.url(), table) == rows);
        mirror
    }

    fn until(&self, connector: &Value, mirror: &Service, condition: impl FnMut() -> bool) {
        let name = connector["name"].as_str().unwrap();
        assert!(eventually_within(90, condition), "{:?}\n{}", self.worker.failure(name), mirror.log());
    }
}

#[test]
fn every_column_that_check_accepts_is_copied_exactly() {
    let site = Site::start();
    site.sql(include_str!("types.sql"));
    query(&site.copy.url(), concat!(include_str!("types.sql"), "TRUNCATE kinds"));
    site.configure("all", "kinds", "");
    site.set_up(&json!({}));
    let findings = site.check().expect(1).json();
    let places = findings.at("/findings").as_array().unwrap().iter().map(|it| it["place"].as_str().unwrap());
    let refused = BTreeSet::from_iter(places.filter_map(|it| it.strip_prefix("column kinds.")));
    let scalars = refused.iter().filter(|it| it.starts_with("a_"));
    assert_eq!(Vec::from_iter(scalars.copied()), ["a_ancient_date", "a_timetz", "a_varbit"]);
    println!("refused: {refused:?}");

    // As the findings advise.
    site.configure(
        "accepted",
        "kinds",
        &format!("exclude = {refused:?}").replace('{', "[").replace('}', "]"),
    );
    let connector = site.set_up(&json!({"heartbeat.interval.ms": "500"}));
    site.check().expect(0);
    let mirror = site.mirror(&connector, "kinds");
    site.run(&["verify", "--wait", "1s"]).expect(0);
    // The log has the same values in another form than a snapshot.
    site.sql("CREATE TEMPORARY TABLE more AS TABLE kinds; UPDATE more SET id = id + 10; INSERT INTO kinds TABLE more; UPDATE kinds SET n = 1");
    site.until(&connector, &mirror, || count(&site.copy.url(), "kinds WHERE n = 1") == 6);
    site.run(&["verify", "--wait", "1s"]).expect(0);

    query(&site.copy.url(), "DELETE FROM kinds WHERE id = 1; UPDATE kinds SET a_text = 'other' WHERE id = 2");
    let differs = site.run(&["verify", "--wait", "1s"]).expect(1);
    site.sql(&format!(
        "INSERT INTO {}",
        differs.out.split("INSERT INTO ").nth(1).unwrap().lines().next().unwrap()
    ));
    site.run(&["verify"]).expect(0);

    // Only another table changes, and the slot still advances.
    site.sql("CREATE TABLE unpublished AS SELECT generate_series(1, 1000)");
    let end = query(&site.original.url(), "SELECT pg_current_wal_lsn()::text").remove(0);
    let advanced = format!("pg_replication_slots WHERE confirmed_flush_lsn > '{end}'");
    site.until(&connector, &mirror, || count(&site.original.url(), &advanced) == 1);
}

/// A setup that makes a copy differ, although the mirror stays ready.
struct Cause {
    table: &'static str,
    columns: &'static str,
    /// Runs in the original after the printed statements. `$` is the table.
    setup: &'static str,
    connector: Value,
    named: &'static str,
    change: &'static str,
    difference: &'static str,
}

fn causes() -> [Cause; 7] {
    let flatten = |replaces: bool| json!({"transforms": "f", "transforms.f.type": "io.debezium.transforms.ExtractNewRecordState", "transforms.f.delete.tombstone.handling.mode": "rewrite", "transforms.f.replace.null.with.default": replaces});
    let plain = "id int PRIMARY KEY, n int DEFAULT 7";
    let cause = |table, columns, named, change, difference| Cause {
        table,
        columns,
        setup: "",
        connector: json!({}),
        named,
        change,
        difference,
    };
    [
        Cause {
            setup: "ALTER PUBLICATION debezium_$ SET (publish_via_partition_root = false)",
            ..cause(
                "partitioned",
                plain,
                "publish_via_partition_root = true",
                "UPDATE $ SET n = 8",
                "different: id = 1, in n",
            )
        },
        Cause {
            setup: "ALTER TABLE $ REPLICA IDENTITY DEFAULT; UPDATE $ SET v = ARRAY(SELECT random() FROM generate_series(1, 900))",
            connector: json!({"event.converting.failure.handling.mode": "warn"}),
            ..cause(
                "vectors",
                "id int PRIMARY KEY, n int, v float8[]",
                "REPLICA IDENTITY FULL",
                "UPDATE $ SET n = 8",
                "different: id = 1, in v",
            )
        },
        cause(
            "boards",
            "id int PRIMARY KEY, cells int[][]",
            "several dimensions",
            "UPDATE $ SET cells = '{{1,2},{3,4}}'",
            "different: id = 1, in cells",
        ),
        Cause {
            setup: "ALTER TABLE $ DROP total, ADD total int GENERATED ALWAYS AS (n * 2) STORED",
            ..cause(
                "totals",
                "id int PRIMARY KEY, n int DEFAULT 7, total int",
                "it is generated",
                "UPDATE $ SET n = 8",
                "different: id = 1, in total",
            )
        },
        Cause {
            setup: "INSERT INTO $ VALUES (2)",
            ..cause(
                "ranks",
                "id int PRIMARY KEY DEFERRABLE",
                "is deferrable",
                "UPDATE $ SET id = id + 1",
                "missing: id = 2",
            )
        },
        Cause {
            connector: flatten(true),
            ..cause(
                "defaults",
                plain,
                "transforms.f.replace.null.with.default=false",
                "UPDATE $ SET n = NULL",
                "different: id = 1, in n",
            )
        },
        Cause {
            connector: flatten(false),
            ..cause("emptied", plain, "drops each TRUNCATE", "TRUNCATE $", "surplus: id = 1")
        },
    ]
}

#[test]
fn check_names_each_cause_beforehand_and_verify_finds_its_difference() {
    let site = Site::start();
    for Cause { table, columns, setup, connector, named, change, difference } in causes() {
        let create = format!("CREATE TABLE {table} ({columns})");
        query(&site.copy.url(), &create);
        let partitions = " PARTITION BY HASH (id); CREATE TABLE part PARTITION OF partitioned FOR VALUES WITH (MODULUS 1, REMAINDER 0)";
        site.sql(&format!(
            "{create}{}; INSERT INTO {table} VALUES (1)",
            if table == "partitioned" { partitions } else { "" }
        ));
        site.configure(table, table, "");
        let connector = site.set_up(&connector);
        site.sql(&setup.replace('$', table));
        site.check().expect_prints(1, &[named]);

        let mut mirror = site.mirror(&connector, table);
        site.run(&["verify"]).expect(0);
        site.sql(&change.replace('$', table));
        // Until then, the row also differs in what the mirror has yet to apply.
        let mut output = site.run(&["verify", "--wait", "2s"]);
        site.until(&connector, &mirror, || {
            output = site.run(&["verify", "--wait", "2s"]);
            output.out.lines().any(|line| line.trim() == difference)
        });
        output.expect(1);
        match table {
            "totals" => mirror.until_logged("no longer have a field for totals.total"),
            "ranks" => mirror.until_logged("the primary key of ranks is deferrable"),
            _ => {}
        }
        site.worker.remove_connector(table).unwrap();
    }
}

#[test]
fn late_start_and_missing_key_are_reported() {
    let site = Site::start();
    for url in [site.original.url(), site.copy.url()] {
        query(&url, "CREATE TABLE t (id int PRIMARY KEY)");
    }
    site.sql("INSERT INTO t VALUES (1), (2), (3)");
    site.configure("first", "t", "");
    let connector = site.set_up(&json!({}));
    site.mirror(&connector, "t").stop();
    let status =
        |consumer| site.home.run(&["status", "--consumer", consumer, "--database", &site.copy.url()]).out;
    assert!(!status("first").contains("may have missed"));

    site.kafka.operator().unwrap().delete_records("first.public.t", 0, 2).unwrap();
    query(&site.copy.url(), "TRUNCATE t");
    let start = |settings: &str| {
        let config = format!(
            "consumer = 'late'\nconfirm_new_consumer = true\nsource = 'first.public.t'\nmirror = 't'\n{settings}"
        );
        site.home.write("mirror.toml", config);
        Service::spawn(&site.home, &mut consume(&site.home, &site.kafka.bootstrap(), &site.copy))
    };
    let mut mirror = start("");
    mirror.until_logged("started after the source's first event");
    site.home.run(&["consumer", "resume", "--consumer", "late", "--database", &site.copy.url()]).expect(0);
    site.run(&["verify", "--wait", "1s"]).expect_prints(1, &["2 missing", "may have missed events"]);
    query(&site.copy.url(), "INSERT INTO t VALUES (1), (2)");
    site.run(&["verify"]).expect(0);
    assert_eq!(status("late"), "nothing needs attention\n");

    site.sql("ALTER TABLE t REPLICA IDENTITY FULL, DROP CONSTRAINT t_pkey; INSERT INTO t VALUES (4)");
    mirror.until_logged("the event has no key");
    assert_eq!(count(&site.copy.url(), "t"), 3);
    mirror.stop();
    start("allow_keyless = true").until("the row without a key", |_| count(&site.copy.url(), "t") == 4);
}
