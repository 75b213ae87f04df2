//! `erase` leaves no trace of a key's messages in any table.

use std::collections::BTreeSet;

use crate::each_database::on_databases;
use crate::job::Job;
use crate::run::Output;
use crate::service::{Service, query, until};

const ADDRESS: &str = "12-marker-street";
const OTHER_ADDRESS: &str = "34-other-street";

on_databases!(forced_erasure_leaves_no_trace, handled_message_is_erased_and_not_handled_again);

struct Shop {
    job: Job,
    /// A PostgreSQL database is its own broker. The others have a queue file.
    broker: String,
}

impl Shop {
    /// A message of the type `failing` gets an error that quotes its address.
    fn new(database: Option<String>) -> Self {
        let job = Job::new(
            database,
            "CREATE TABLE handled (n integer); CREATE TABLE addresses (address text PRIMARY KEY)",
            "",
        );
        let failing = match job.database.split(':').next().unwrap() {
            "postgres" => "INSERT INTO handled VALUES (CAST(:address AS integer))",
            "mysql" => "INSERT INTO addresses VALUES (:address), (:address)",
            _ => "INSERT INTO handled VALUES (json_extract('{}', :address))",
        };
        job.configure(&format!(
            "topics = 'customers'\nrelay = true\nretry = []\n[on.good]\nsql = 'INSERT INTO handled VALUES (1)'\n\
             [on.failing]\nsql = \"{failing}\"\nparams.address.text = '/address'"
        ));
        let is_postgres = job.database.starts_with("postgres");
        let broker = if is_postgres { job.database.clone() } else { job.home.url("sqlqueue", "queue.db") };
        Self { job, broker }
    }

    fn start(&self) -> Service {
        self.job.start(&["--broker", &self.broker])
    }

    fn append(&self, id: &str, event_type: &str, customer: &str, address: &str) {
        self.insert("outbox_events (", "", [id, event_type, customer, address]);
    }

    fn insert(&self, table: &str, first: &str, [id, event_type, customer, address]: [&str; 4]) {
        let content = format!(r#"'{{"address": "{address}"}}'"#);
        let is_sqlite = self.job.database.starts_with("sqlite");
        let body = if is_sqlite { format!("CAST({content} AS BLOB)") } else { content.clone() };
        self.job.rows(&format!(
            "INSERT INTO {table}event_id, destination, event_type, routing_key, aggregate_id, headers, payload) \
             VALUES ({first}'{id}', 'customers', '{event_type}', '{event_type}', '{customer}', {content}, {body})"
        ));
    }

    fn erase(&self, options: &str) -> Output {
        let line = format!("erase --key customer-7{options}");
        self.job.home.run_line(&line, &["--database", &self.job.database, "--broker", &self.broker])
    }

    /// The tables of the database and of the queue file that have this text.
    fn tables_with(&self, text: &str) -> BTreeSet<String> {
        let queue_file = self.broker.strip_prefix("sqlqueue:").map(|path| format!("sqlite:{path}"));
        let tables = [self.job.database.clone()].into_iter().chain(queue_file).flat_map(|url| dump(&url));
        let has_text = |content: &str| content.contains(text) || content.contains(&hex::encode(text));
        tables.filter(|(_, content)| has_text(&content.to_lowercase())).map(|(table, _)| table).collect()
    }
}

/// The values of each column of each table, as text or in hexadecimal.
fn dump(url: &str) -> Vec<(String, String)> {
    let (columns, value) = match url.split(':').next().unwrap() {
        "postgres" => (
            "SELECT table_name || ' ' || column_name FROM information_schema.columns WHERE table_schema = 'public'",
            "\"COLUMN\"::text",
        ),
        "mysql" => (
            "SELECT concat(table_name, ' ', column_name) FROM information_schema.columns WHERE table_schema = database()",
            "hex(CAST(`COLUMN` AS binary))",
        ),
        _ => (
            "SELECT t.name || ' ' || c.name FROM sqlite_schema t, pragma_table_info(t.name) c WHERE t.type = 'table'",
            "hex(\"COLUMN\")",
        ),
    };
    let select = |pair: &String| {
        let (table, column) = pair.split_once(' ').unwrap();
        let value = value.replace("COLUMN", column);
        format!("SELECT concat('{table} ', {value}) FROM {table} WHERE {value} IS NOT NULL")
    };
    let rows = query(url, &Vec::from_iter(query(url, columns).iter().map(select)).join("; "));
    rows.iter()
        .map(|row| row.split_once(' ').unwrap())
        .map(|(table, value)| (table.into(), value.into()))
        .collect()
}

fn forced_erasure_leaves_no_trace(database: Option<String>) {
    let shop = Shop::new(database);
    let job = &shop.job;
    let consumer = shop.start();
    for (id, event_type) in [("handled", "good"), ("dead", "failing"), ("waiting", "good")] {
        shop.append(id, event_type, "customer-7", ADDRESS);
    }
    shop.append("other", "failing", "customer-70", OTHER_ADDRESS);
    job.until_rows("inbox_failures WHERE state IN ('dead', 'waiting')", 3);
    until("both dead letters", || job.count("inbox_failures WHERE state = 'dead'") == 2);
    assert!(job.run_on_database("dlq list --json").out.contains(ADDRESS), "the error must quote it");
    // A killed instance leaves its heartbeat.
    job.until_rows("inbox_instances WHERE last_error IS NOT NULL", 1);
    drop(consumer);

    let relay = Service::start(&job.home, &["relay", "--database", &job.database, "--broker", &shop.broker]);
    shop.append("queued", "good", "customer-7", ADDRESS);
    job.until_rows("outbox_events WHERE published_at IS NULL", 0);
    relay.stop();
    shop.append("unpublished", "good", "customer-7", ADDRESS);
    let later = "'2999-01-01T00:00:00.000Z', ";
    shop.insert("outbox_scheduled (not_before, ", later, ["scheduled", "good", "customer-7", ADDRESS]);

    let before = shop.tables_with(ADDRESS);
    for table in ["outbox_events", "outbox_scheduled", "inbox_failures", "aftercommit_queue_"] {
        assert!(before.iter().any(|name| name.starts_with(table)), "{table}: {before:?}");
    }
    shop.erase(" --dry-run --force").expect_prints(0, &["dry run: nothing was deleted"]);
    shop.erase("").expect_stderr(1, "unhandled messages, so nothing was deleted");
    assert_eq!(shop.tables_with(ADDRESS), before);
    assert_eq!(job.count("inbox_audit"), 0);

    let erased = shop.erase(" --force --json").expect(0).json();
    let counts = ["publishedEvents", "unpublishedEvents", "scheduledEvents", "storedMessages"];
    assert_eq!(counts.map(|name| erased.number(name)), [4, 1, 1, 2]);
    assert_eq!(shop.tables_with(ADDRESS), BTreeSet::new());
    assert!(
        shop.tables_with(OTHER_ADDRESS)
            .is_superset(&["inbox_failures", "outbox_events"].map(String::from).into())
    );
    assert_eq!(job.count("inbox_audit"), 1);

    // The key is no longer blocked.
    let _consumer = shop.start();
    shop.append("new", "good", "customer-7", OTHER_ADDRESS);
    job.until_rows("inbox_messages WHERE message_id = 'new'", 1);
    assert_eq!(job.count("handled"), 2);
}

fn handled_message_is_erased_and_not_handled_again(database: Option<String>) {
    let shop = Shop::new(database);
    let job = &shop.job;
    let _consumer = shop.start();
    shop.append("first", "good", "customer-7", ADDRESS);
    job.until_rows("handled", 1);
    until("the acknowledgement", || shop.erase(" --dry-run").out.contains("nothing was deleted; these"));

    shop.erase("").expect_prints(0, &["erased them", "message ids", "backups"]);
    assert_eq!(shop.tables_with(ADDRESS), BTreeSet::new());
    shop.append("first", "good", "customer-7", ADDRESS);
    shop.append("second", "good", "customer-7", ADDRESS);
    job.until_rows("inbox_messages WHERE message_id = 'second'", 1);
    assert_eq!(job.count("handled"), 2);
}
