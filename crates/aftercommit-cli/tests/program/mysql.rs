//! The commands on MySQL and MariaDB, with the bodies of the other databases' tests where those apply.

mod batches;
mod client;
mod differential;
mod guards;
mod sessions;
mod transactions;
mod values;
mod zones;

use test_servers::services::mysql::Flavor;

use crate::job::Job;
use crate::pauses::{Deployment, PROBING, RENAMES};
use crate::run::Home;
use crate::service::{Service, query, sqlite};

/// A database private to one test.
pub(crate) struct Database {
    shared: String,
    url: String,
}

impl Database {
    pub(crate) fn new(flavor: Flavor) -> Self {
        let shared = flavor.url().unwrap();
        let name = format!("cli_{}", &uuid::Uuid::new_v4().simple().to_string()[..12]);
        query(&shared, &format!("CREATE DATABASE {name} CHARACTER SET utf8mb4"));
        Self { url: format!("{}/{name}", shared.rsplit_once('/').unwrap().0), shared }
    }

    pub(crate) fn url(&self) -> String {
        self.url.clone()
    }

    pub(crate) fn run(&self, test: impl FnOnce(&str)) {
        test(&self.url);
    }
}

impl Drop for Database {
    fn drop(&mut self) {
        query(&self.shared, &format!("DROP DATABASE IF EXISTS {}", name_of(&self.url)));
    }
}

fn name_of(url: &str) -> &str {
    url.rsplit_once('/').unwrap().1
}

fn empty(url: &str) {
    query(url, &format!("DROP DATABASE {0}; CREATE DATABASE {0} CHARACTER SET utf8mb4", name_of(url)));
}

/// Declares each test for both servers. A body gets the URL of an empty database.
macro_rules! on_both_servers {
    ($($name:ident: $body:expr,)+) => {
        crate::mysql::on_both_servers!(@server on_mysql, MySql, $($name: $body,)+);
        crate::mysql::on_both_servers!(@server on_mariadb, MariaDb, $($name: $body,)+);
    };
    (@server $module:ident, $flavor:ident, $($name:ident: $body:expr,)+) => {
        mod $module {
            $(#[test]
            fn $name() {
                crate::mysql::Database::new(test_servers::services::mysql::Flavor::$flavor).run($body);
            })+
        }
    };
}
pub(crate) use on_both_servers;

on_both_servers!(
    migrate_creates_the_tables_once: super::migrate,
    inbox_commands_work: crate::inbox::scenario,
    outbox_commands_work: super::outbox,
    bulk_discards_are_traceable: |url| crate::audit::bulk_discards_are_traceable(Some(url.to_owned())),
    relay_feeds_a_consumer: super::relay,
    reconcile_compares_bytes_and_only_reads: super::reconcile,
    dead_letters_replay_in_order: |url| crate::stored::switch_and_replay(Some(url.to_owned())),
    first_start_may_write_to_the_outbox: |url| crate::statements::first_start_may_write_to_the_outbox(Some(url.to_owned())),
    init_writes_a_config_that_runs: super::init,
    retries_keep_the_order: super::order,
    mirror_pauses_at_a_new_field: |url| crate::mirror_operation::pauses_at_a_new_field_and_resumes(Some(url.to_owned())),
    broken_statement_keeps_the_backlog: super::broken_statements,
    stock_stays_exact_through_kills: super::stock,
    lab_consumer_crash_passes: super::consumer_crash,
    lab_lease_takeover_passes: super::lease_takeover,
    lab_counter_experiments_fail: super::counter_experiments,
);

fn migrate(url: &str) {
    let home = Home::new();
    let migrate = |url: &str, more: &[&str]| home.run(&[&["migrate", "--database", url], more].concat());
    migrate(url, &[]).expect_prints(
        0,
        &["created the inbox_ and outbox_ tables", &format!("in the database {}, version 4", name_of(url))],
    );
    assert!(migrate(&url.replacen("mysql:", "mariadb:", 1), &[]).expect(0).out.starts_with("nothing to do"));
    query(url, "UPDATE inbox_schema_versions SET version = 99 WHERE version = 2");
    migrate(url, &[]).expect_prints(3, &["--schema NAME"]);
    for option in [&["--busy-timeout", "1s"][..], &["--no-named-statements"]] {
        migrate(url, option).expect_prints(2, &[option[0]]);
    }
}

/// With `--schema`, whose database `migrate` creates.
fn outbox(url: &str) {
    let (home, other) = (Home::new(), format!("{}/aftercommit", url.rsplit_once('/').unwrap().0));
    query(url, &format!("DROP DATABASE {}", name_of(url)));
    let options = ["--database", &other, "--schema", name_of(url)];
    home.run_line("outbox list", &options).expect_prints(3, &["migrate"]);
    home.run_line("migrate", &options).expect(0);
    query(url, &crate::outbox::EVENTS.replace("{bytes}", "binary"));
    crate::outbox::scenario(&home, &options);
}

fn relay(url: &str) {
    let config = "max_batch = 100\n[on.'*']\nsql = 'INSERT INTO log VALUES (:n)'\nparams.n.integer = '/n'";
    let job = Job::new(Some(url.to_owned()), "CREATE TABLE log (n int)", config);
    let mut consumer = job.start(&[]);
    let events = Vec::from_iter((1..=50).map(|n| format!(r#"('', 's', '{{"n":{n}}}')"#))).join(", ");
    job.rows(&format!("INSERT INTO outbox_events (destination, routing_key, payload) VALUES {events}"));
    let relay = Service::start(&job.home, &["relay", "--database", url, "--broker", "sqlqueue:queue.db"]);
    consumer.until("all events", |_| {
        job.rows("SELECT count(*) || ' ' || coalesce(sum(n), 0) FROM log") == ["50 1275"]
    });
    relay.stop();
    consumer.stop();
    assert_eq!(job.rows("SELECT DISTINCT status FROM outbox_events"), ["published"]);
}

fn reconcile(url: &str) {
    let home = Home::new();
    // The server sorts by the first 1,024 bytes of a value by default.
    let long = ["z", "y", "x"].map(|end| format!("('{}{end}')", "k".repeat(2000))).join(", ");
    let rows = format!("INSERT INTO orders VALUES ('é'), ('a'), ('B'), ('a '), ('10'), {long}");
    query(url, &format!("CREATE TABLE orders (id text CHARACTER SET latin1); {rows}"));
    query(
        url,
        "CREATE FUNCTION purge_orders() RETURNS int DETERMINISTIC BEGIN DELETE FROM orders; RETURN 1; END",
    );
    sqlite(&home, "stock.db", &format!("CREATE TABLE orders (id text); {rows}"));
    let reconcile = |keys: &str| {
        let words = ["inbox", "reconcile", "--database", url, "--keys", keys, "--with", "sqlite:stock.db"];
        home.run(&[&words[..], &["--with-keys", "SELECT id FROM orders", "--json"]].concat())
    };
    assert_eq!(reconcile("SELECT id FROM orders").expect(0).json().at("/first/keys"), 8);
    assert_eq!(reconcile("SELECT 10 UNION SELECT 11").expect(1).json().at("/first/aloneKeys/0/key"), "11");
    reconcile("SELECT purge_orders()").expect_prints(3, &["must only read"]);
    assert_eq!(query(url, "SELECT count(*) FROM orders"), ["8"]);
}

fn init(url: &str) {
    for test in crate::init::TESTS {
        test(Some(url.to_owned()));
        empty(url);
    }
}

fn order(url: &str) {
    for failures in ["broker", "database"] {
        crate::order::keyless_messages_wait_for_a_retry(Some(url.to_owned()), failures);
        empty(url);
        crate::order::retry_blocks_only_its_key(
            Some(url.to_owned()),
            &format!("failures = '{failures}'\nlanes = 12"),
        );
        empty(url);
    }
}

fn broken_statements(url: &str) {
    let required = [
        "ALTER TABLE orders ADD region char(2) NOT NULL",
        "handler",
        "ALTER TABLE orders ALTER region SET DEFAULT 'eu'",
    ];
    Deployment::new(Some(url.to_owned()), "").survives(&[required, RENAMES[0], RENAMES[1]]);
    empty(url);
    let trigger = "CREATE TRIGGER t AFTER INSERT ON orders FOR EACH ROW INSERT INTO audit VALUES (1)";
    Deployment::new(Some(url.to_owned()), PROBING).survives(&[[
        trigger,
        "circuit breaker",
        "CREATE TABLE audit (n int)",
    ]]);
}

fn stock(url: &str) {
    let home = Home::new();
    crate::stock::stays_exact(&format!("{}?visibility=2", home.url("sqlqueue", "queue.db")), url, 500);
}

fn consumer_crash(url: &str) {
    let home = Home::new();
    let output = home.run(&["lab", "sqlqueue", "consumer-crash", "--database", url]).expect(0);
    assert_eq!(output.lines("[assert]"), crate::crash::EXPECTED);
    assert_eq!(query(url, "SHOW TABLES"), [""; 0]);
    home.assert_clean();
}

fn lease_takeover(url: &str) {
    assert_eq!(crate::lease_takeover::failed("sqlqueue", &["--database", url], 0), serde_json::json!([]));
}

fn counter_experiments(url: &str) {
    for counter in ["confirm-first", "two-transactions", "no-inbox"] {
        let words = ["lab", "sqlqueue", "consumer-crash", "--database", url, "--counter", counter, "--json"];
        let card = Home::new().run(&words).expect(1).json();
        assert!(card.at("/failed").as_array().unwrap().contains(&"business_rows".into()), "{counter}");
    }
}
