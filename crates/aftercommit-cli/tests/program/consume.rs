//! The `consume` command on a queue file.

mod several_files;

use std::fs;

use crate::run::Home;
use crate::service::{Service, example, example_home, files, query};

const PUBLISH: [&str; 6] = ["publish", "orders.jsonl", "--config", "stock.toml", "--type", "order.created"];
const CONSUME: [&str; 3] = ["consume", "--config", "stock.toml"];

#[test]
fn readme_example_works_with_and_without_bom_and_crlf() {
    let readme = fs::read_to_string(concat!(env!("CARGO_MANIFEST_DIR"), "/../../README.md")).unwrap();
    assert!(readme.contains(&example("stock.toml")) && readme.contains(&PUBLISH.join(" ")));
    let saves: [fn(String) -> String; 2] =
        [|text| text, |text| format!("\u{feff}{}", text.replace('\n', "\r\n\r\n"))];
    for save in saves {
        let (home, database) = example_home();
        for name in ["stock.toml", "orders.jsonl"] {
            home.write(name, save(example(name)));
        }
        assert_eq!(home.run(&PUBLISH).expect(0).out, "published 4 messages, confirmed by the broker\n");
        let mut consumer = Service::start(&home, &CONSUME);
        consumer.until_logged("applied 3, duplicates 1, retried 0, dead-lettered 0");
        consumer.stop();
        assert_eq!(query(&database, "SELECT sku || n FROM stock ORDER BY sku"), ["apple94", "pear99"]);
    }
}

#[test]
fn check_prepares_every_statement_and_changes_nothing() {
    let (home, _) = example_home();
    let check = [&CONSUME[..], &["--check"]].concat();
    let before = files(&home);
    assert_eq!(home.run(&check).expect(0).out, "stock.toml is valid: prepared 1 statement\n");
    assert!(files(&home) == before);
    for (old, new, expected) in [
        (
            ":sku\"",
            ":sku; DELETE FROM stok\"",
            "stock.toml:9: on.\"order.created\".sql: the database refuses the statement: no such table: stok",
        ),
        (
            ":sku\"",
            ":sku AND n > ?\"",
            "stock.toml:9: on.\"order.created\".sql: the database refuses the statement: write each parameter as :name",
        ),
        (
            "sqlqueue:queue.db",
            "${AFTERCOMMIT_UNSET}",
            "stock.toml:2: broker: the environment variable AFTERCOMMIT_UNSET is not set",
        ),
        ("key = \"/sku\"", "lanes = 2", "stock.toml:6: lanes: the maximum on sqlite is 1"),
    ] {
        home.write("stock.toml", example("stock.toml").replace(old, new));
        for command in [&check[..], &CONSUME] {
            home.run(command).expect_stderr(2, expected);
        }
    }
    assert!(!home.path("queue.db").exists());
}

const PAYMENTS: &str = r#"consumer = "ledger"
source = "payments"
type = "/type"
failures = "broker"

[on.paid]
sql = """
INSERT INTO payments (id, account, amount, note, tenant, is_final, tags, body)
VALUES (:id, :account, :amount, :note, :tenant, :final, :tags, :body);
UPDATE totals SET n = n + 1 WHERE :note IS NULL OR :note <> ''"""
params.id.text = "id"
params.account.integer = "/account/number"
params.amount.decimal = "/amount"
params.note = { text = "/note", optional = true }
params.tenant.text = "header:tenant"
params.final.boolean = "/final"
params.tags.json = "/tags"
params.body.text = "body"

[on.viewed]
sql = []
"#;

const TENANT: &str = "0af76519-16cd-43dd-8448-eb211c80319c";

/// Publishes one line for each change of a valid payment, consumes them, and returns the reasons of the dead letters.
pub(crate) fn consume_payments(database: &str, changes: &[(&str, &str)], totals: &str) -> String {
    let home = Home::new();
    // `publish` refuses a type that has no table.
    home.write("ledger.toml", format!("{PAYMENTS}[on.refunded]\nsql = []"));
    let payment = r#"{"id":"p-N","type":"paid","account":{"number":9007199254740993},"amount":12345678901234567890.10,"note":"'); DROP TABLE totals; -- :id","final":true,"tags":[1.10]}"#;
    let lines = changes
        .iter()
        .enumerate()
        .map(|(index, (old, new))| payment.replace(old, new).replace("p-N", &format!("p-{index}")) + "\n");
    home.write("in.jsonl", lines.collect::<String>());
    let common = ["--config", "ledger.toml", "--broker", "sqlqueue:queue.db"];
    home.run(
        &[&["publish", "in.jsonl", "--id", "/id", "--header", &format!("tenant={TENANT}")], &common[..]]
            .concat(),
    )
    .expect(0);
    home.write("ledger.toml", PAYMENTS);
    let mut consumer = Service::start(&home, &[&["consume", "--database", database], &common[..]].concat());
    consumer.until_logged(totals);
    let log = consumer.stop();
    let list =
        ["dlq", "list", "--broker", "sqlqueue:queue.db", "--consumer", "ledger", "--source", "payments"];
    for shown in [&log, &home.run(&list).expect(0).out] {
        assert!(
            !shown.contains(['\u{1b}', '\u{9b}', '\u{202e}']) && !shown.contains("\nforged"),
            "{shown:?}"
        );
    }
    let json = home.run(&[&list[..], &["--json"]].concat()).expect(0);
    assert!(!json.out.contains(['\u{9b}', '\u{202e}']), "{:?}", json.out);
    json.out
}

pub(crate) fn values_are_exact_and_invalid_ones_are_named(database: &str, [decimal, uuid, json]: [&str; 3]) {
    let columns = format!(
        "id text, account bigint, amount {decimal}, note varchar(40), tenant {uuid}, is_final boolean, tags {json}, body text"
    );
    query(
        database,
        &format!(
            "CREATE TABLE payments ({columns}); CREATE TABLE totals (n int); INSERT INTO totals VALUES (0)"
        ),
    );
    let changes = [
        ("", ""),
        (r#""note""#, r#""other""#),
        ("paid", "viewed"),
        ("9007199254740993", "\"many\""),
        ("\"amount\"", "\"sum\""),
        (r#"N","type":"paid""#, r#"N\u001b[2J\u009b\u202e\nforged","type":"refunded""#),
    ];
    let reasons = consume_payments(database, &changes, "applied 3, duplicates 0, retried 0, dead-lettered 3");
    for reason in [
        "the field /account/number is not a signed 64-bit integer",
        "the field /amount is missing",
        "no table [on.\\\"refunded",
    ] {
        assert!(reasons.contains(reason), "{reason}: {reasons}");
    }
    let row = "id || ' ' || account || ' ' || amount || ' ' || tenant || ' ' || tags || ' ' || coalesce(note, 'null')";
    let exact = format!("9007199254740993 12345678901234567890.10 {TENANT} [1.10]");
    let rows = query(
        database,
        &format!(
            "SELECT {} FROM payments WHERE is_final AND body LIKE '{{%890.10,%' ORDER BY id",
            row.replace("tags", "CAST(tags AS text)")
        ),
    );
    assert_eq!(rows, [format!("p-0 {exact} '); DROP TABLE totals; -- :id"), format!("p-1 {exact} null")]);
    assert_eq!(query(database, "SELECT CAST(n AS text) FROM totals"), ["2"]);
}

#[test]
fn on_sqlite_values_are_exact_and_invalid_ones_are_named() {
    let home = Home::new();
    values_are_exact_and_invalid_ones_are_named(&home.url("sqlite", "ledger.db"), ["text"; 3]);
}

#[cfg(feature = "postgres")]
#[test]
fn on_postgres_values_are_exact_and_invalid_ones_are_named() {
    let database = crate::database::Database::new();
    values_are_exact_and_invalid_ones_are_named(&database.url(), ["numeric", "uuid", "jsonb"]);
    // Neither truncated nor retried.
    query(
        &database.url(),
        "DELETE FROM inbox_messages; CREATE DOMAIN note AS char(40); ALTER TABLE payments ALTER note TYPE note",
    );
    let changes = [("DROP", "a note that is longer than its column"), ("", "")];
    let reasons =
        consume_payments(&database.url(), &changes, "applied 1, duplicates 0, retried 0, dead-lettered 1");
    assert!(reasons.contains("the field /note") && reasons.contains("ledger.toml:8"), "{reasons}");
    assert_eq!(
        query(&database.url(), "SELECT id FROM payments WHERE note LIKE '%DROP TABLE%' ORDER BY id"),
        ["p-0", "p-1"]
    );
}

#[cfg(feature = "postgres")]
#[test]
fn on_postgres_check_plans_each_statement() {
    let home = Home::new();
    let database = crate::database::Database::new();
    query(
        &database.url(),
        "CREATE TABLE stock (sku text, n int); CREATE PROCEDURE sell(text, int) LANGUAGE sql AS ''",
    );
    let check = |sql: &str| {
        let config = example("stock.toml").replace("UPDATE stock SET n = n - :qty WHERE sku = :sku", sql);
        home.write("stock.toml", config);
        home.run(&[&CONSUME[..], &["--check", "--database", &database.url()]].concat())
    };
    check("CALL sell(:sku, :qty::int); INSERT INTO stock VALUES (concat(:sku, '!'), 1)").expect(0);
    check("INSERT INTO stock VALUES (:sku, :qty) ON CONFLICT (sku) DO NOTHING")
        .expect_stderr(2, "stock.toml:9");
    assert!(query(&database.url(), "SELECT sku FROM stock").is_empty());
}
