//! What a table of statements does with a missing row, an unknown version and its event ids, unless it says otherwise.

use crate::each_database::on_databases;
use crate::job::Job;

on_databases!(missing_row_and_unknown_version_are_kept, repeated_message_appends_the_same_event_ids);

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

/// Two events that differ only in their ordinal, a scheduled one, and the start of a query.
const APPEND: &str = "INSERT INTO outbox_events (destination, event_type) VALUES ('a', :kind), ('a', :kind); \
    INSERT INTO outbox_scheduled (destination, not_before) VALUES ('b', LATER); \
    INSERT INTO outbox_events (destination, event_type, aggregate_id) SELECT 'c', :kind,";

fn repeated_message_appends_the_same_event_ids(database: Option<String>) {
    let is_sqlite = database.is_none();
    let query = if is_sqlite { "'x' WHERE true" } else { "sku FROM lines_of_sale ORDER BY n DESC" };
    let aggregates: &[&str] = if is_sqlite { &["x"] } else { &["x", "y", "x", "z"] };
    let later = if is_sqlite { "'2100-01-01T00:00:00.000Z'" } else { "'2100-01-01'" };
    let config = |max_batch: u32| {
        let sql = APPEND.replace("LATER", later);
        format!(
            "id = '/n'\nretry = []\nmax_batch = {max_batch}\n[on.'*']\nsql = \"{sql} {query}\"\nparams.kind.text = '/kind'"
        )
    };
    let schema = "CREATE TABLE lines_of_sale (n int, sku varchar(9)); \
        INSERT INTO lines_of_sale VALUES (1, 'z'), (2, 'x'), (3, 'y'), (4, 'x')";
    let job = Job::new(database, schema, &config(10));
    let message = |n: u32, kind: &str| format!(r#"{{"n":{n},"kind":"{kind}"}}"#);
    let publish = || job.publish((1..=3).map(|n| message(n, &format!("paid-{n}"))), &[]);
    let ids = || {
        job.until_rows("inbox_messages", 3);
        job.rows("SELECT event_id FROM outbox_events UNION SELECT event_id FROM outbox_scheduled ORDER BY 1")
    };
    publish();
    let consumer = job.start(&[]);
    let first = ids();
    consumer.stop();
    assert_eq!(first.len(), 3 * (3 + aggregates.len()));
    let of_query =
        job.rows("SELECT aggregate_id FROM outbox_events WHERE destination = 'c' AND event_type = 'paid-1' ORDER BY position");
    assert_eq!(of_query, aggregates);
    job.try_samples(&message(1, "refunded")).expect(0);

    // As after a restore, and without batches.
    job.rows("DELETE FROM inbox_messages; DELETE FROM outbox_events; DELETE FROM outbox_scheduled");
    job.configure(&config(1));
    publish();
    let consumer = job.start(&[]);
    assert_eq!(ids(), first);

    // The events are still in the outbox.
    job.rows("DELETE FROM inbox_messages");
    publish();
    assert_eq!(ids(), first);
    job.rows("DELETE FROM inbox_messages");
    job.publish([message(1, "refunded")], &[]);
    job.until_rows("inbox_failures WHERE last_error LIKE '%with other content%'", 1);
    consumer.stop();
    assert_eq!(job.count("outbox_events WHERE event_type = 'refunded'"), 0);
}
