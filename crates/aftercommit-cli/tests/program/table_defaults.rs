//! What a table of statements does with a missing row and with an unknown version, unless it says otherwise.

use crate::each_database::on_databases;
use crate::job::Job;

on_databases!(missing_row_and_unknown_version_are_kept);

const SCHEMA: &str = "CREATE TABLE stock (id int PRIMARY KEY, n int); INSERT INTO stock VALUES (1, 10); CREATE TABLE sold (sale int)";

/// It ends inside its table.
const CONFIG: &str = r#"id = "/sale"
key = "/sale"
retry = []
max_batch = 10
[on."*"]
sql = "INSERT INTO sold VALUES (:sale); UPDATE stock SET n = n - :qty WHERE id = :id"
params = { sale.integer = "/sale", id.integer = "/id", qty.integer = "/qty" }
"#;

fn sale(sale: u32, id: u32, qty: u32) -> String {
    format!(r#"{{"sale":{sale},"id":{id},"qty":{qty}}}"#)
}

fn missing_row_and_unknown_version_are_kept(database: Option<String>) {
    let with_both_versions = format!("{CONFIG}version = [1, 2]");
    let job = Job::new(database, SCHEMA, &with_both_versions);
    // The first matches its row without changing it, and the second has no row.
    job.publish([sale(1, 1, 0), sale(2, 2, 1), sale(3, 1, 1)], &[]);
    job.publish([sale(4, 1, 2)], &["--header", "schemaVersion=2"]);
    job.configure(CONFIG);
    let mut consumer = job.start(&[]);
    consumer.until("two dead letters", |_| job.count("inbox_failures WHERE state = 'dead'") == 2);
    consumer.until("two sales", |_| job.count("sold") == 2);
    consumer.stop();
    for advice in ["require_row = false", "version = [1, 2]"] {
        assert_eq!(job.count(&format!("inbox_failures WHERE last_error LIKE '%{advice}%'")), 1, "{advice}");
    }

    job.configure(&with_both_versions);
    let mut consumer = job.start(&[]);
    consumer.until("the second version", |_| job.count("sold WHERE sale = 4") == 1);
    consumer.stop();
    assert_eq!(job.count("stock WHERE n = 7"), 1);
    assert_eq!(job.count("sold WHERE sale = 2"), 0);
}
