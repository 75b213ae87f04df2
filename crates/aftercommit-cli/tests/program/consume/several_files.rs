//! One process with several config files, and a config file's relay settings.

use crate::run::Home;
use crate::service::{Service, count, query};

const BOTH: [&str; 5] = ["consume", "--config", "orders.toml", "--config", "billing.toml"];

/// Appends an event for each message, and one that has no subscriber.
const FORWARD: &str = r#"[on."*"]
sql = """
INSERT INTO outbox_events (destination, routing_key, aggregate_id, sequence, payload)
VALUES ('invoices', 'invoice.due', 'all', :n, CAST(:body AS blob));
INSERT INTO outbox_events (destination, routing_key, event_type) VALUES ('', 'nowhere', 'order.noted')"""
params = { n.integer = "/n", body.text = "body" }"#;

const STORE: &str = "[on.'*']\nsql = 'INSERT INTO invoices (n) VALUES (:n)'\nparams.n.integer = '/n'";

struct Shop {
    home: Home,
    database: String,
}

impl Shop {
    fn new() -> Self {
        let home = Home::new();
        let database = home.url("sqlite", "shop.db");
        query(&database, "CREATE TABLE invoices (position integer PRIMARY KEY, n integer)");
        Self { home, database }
    }

    /// The settings replace the defaults of the same keys.
    fn write(&self, name: &str, settings: &str, route: &str) {
        let defaults = [
            ("consumer", name),
            ("source", name),
            ("broker", "sqlqueue:queue.db"),
            ("database", "sqlite:shop.db"),
            ("id", "/n"),
        ];
        let mut text = String::new();
        for (key, value) in defaults {
            if !settings.lines().any(|line| line.starts_with(&format!("{key} ="))) {
                text += &format!("{key} = '{value}'\n");
            }
        }
        self.home.write(&format!("{name}.toml"), format!("{text}{settings}\n{route}"));
    }

    fn publish_orders(&self, count: u32) {
        let lines: String = (1..=count).map(|n| format!("{{\"n\":{n}}}\n")).collect();
        self.home.write("in.jsonl", lines);
        self.home.run(&["publish", "in.jsonl", "--config", "orders.toml"]).expect(0);
    }

    fn count(&self, from: &str) -> usize {
        count(&self.database, from)
    }
}

#[test]
fn consumers_share_one_relay_with_the_settings_of_a_file() {
    let shop = Shop::new();
    let relay = "[relay]\ntopic_prefix = 'test.'\nallow_unroutable_type = 'order.noted'";
    shop.write("orders", relay, FORWARD);
    shop.write("billing", "source = 'test.billing'\nbindings = ['test.invoices/#']", STORE);
    let checked = shop.home.run(&[&BOTH[..], &["--check"]].concat()).expect(0);
    checked.assert_prints(&["orders.toml is valid", "billing.toml is valid"]);
    shop.publish_orders(20);

    let mut process = Service::start(&shop.home, &BOTH);
    process.until_logged("billing: consuming from test.billing");
    process.until("the invoices", |_| shop.count("invoices") == 20);
    process.until("the relay", |_| shop.count("outbox_events WHERE status = 'published'") == 40);
    let log = process.stop();
    assert_eq!(shop.count("invoices WHERE n = position"), 20);
    assert_eq!(log.matches("publishing the outbox's events").count(), 1, "{log}");
    for consumer in ["orders", "billing"] {
        assert!(log.contains(&format!("{consumer}: stopped: applied 20, duplicates 0")), "{log}");
    }
}

#[test]
fn invalid_relay_setting_is_refused_before_anything_starts() {
    let shop = Shop::new();
    shop.write("orders", "[relay]\nlease = '2s'", STORE);
    let consume = ["consume", "--config", "orders.toml"];
    shop.home.run(&[&consume[..], &["--check"]].concat()).expect_prints(2, &["the lease in seconds"]);
    shop.home.run(&consume).expect_prints(2, &["the lease in seconds"]);
    assert_eq!(shop.count("sqlite_master WHERE name = 'inbox_messages'"), 0);
}

#[test]
fn flag_of_the_relay_overrides_its_key() {
    let shop = Shop::new();
    shop.write("orders", "[relay]\nattempts = 0", STORE);
    shop.home.run(&["migrate", "--config", "orders.toml"]).expect(0);
    let relay = ["relay", "--config", "orders.toml"];
    shop.home.run(&relay).expect_prints(2, &["attempts must not be 0"]);
    let mut process = Service::start(&shop.home, &[&relay[..], &["--attempts", "1"]].concat());
    process.until_logged("publishing events");
    process.stop();
}

#[test]
fn files_that_cannot_share_a_process_are_refused() {
    let shop = Shop::new();
    let differ = |key: &str| format!("orders.toml and billing.toml differ in `{key}`");
    let twice = "orders.toml and billing.toml both describe the consumer orders".to_owned();
    shop.write("orders", "relay = { lanes = 3, topic_prefix = 'test.' }", STORE);
    for (settings, expected) in [
        ("database = 'sqlite:other.db'", differ("database")),
        ("broker = 'sqlqueue:other.db'", differ("broker")),
        ("previous_broker = 'sqlqueue:other.db'", differ("previous_broker")),
        ("schema = 'billing'", differ("schema")),
        ("migrate = false", differ("migrate")),
        ("declare = false", differ("declare")),
        ("relay = false", differ("relay")),
        ("relay = true", differ("relay.lanes")),
        ("consumer = 'orders'", twice.clone()),
        ("renamed_from = 'orders'", twice),
        ("source = 'orders'", "orders and billing read the queue orders".to_owned()),
        ("bindings = ['invoices/#']", "billing.toml: the relay has the topic_prefix".to_owned()),
    ] {
        shop.write("billing", settings, STORE);
        shop.home.run(&BOTH).expect_prints(2, &[expected]);
    }
    assert!(!shop.home.path("queue.db").exists());
    assert_eq!(shop.count("sqlite_master WHERE name = 'inbox_messages'"), 0);

    shop.write("billing", "database = 'sqlite:other.db'", STORE);
    shop.home.run(&[&BOTH[..], &["--check", "--database", "sqlite:shop.db"]].concat()).expect(0);
    shop.home.run(&[&BOTH[..], &["--try", "in.jsonl"]].concat()).expect_prints(2, &["one --config"]);
}

#[test]
fn consumer_that_cannot_start_stops_the_others_before_the_relay_publishes() {
    let shop = Shop::new();
    shop.write("orders", "", FORWARD);
    shop.publish_orders(3);
    shop.home.run(&["migrate", "--config", "orders.toml"]).expect(0);
    query(&shop.database, "INSERT INTO outbox_events (destination, routing_key) VALUES ('', 'orders')");
    shop.write("orders", "declare = false\nrelay = true", FORWARD);
    shop.write("billing", "declare = false", STORE);
    shop.home.run(&BOTH).expect_prints(3, &["failed to start the consumer billing"]);
    assert_eq!(shop.count("outbox_events WHERE status <> 'pending' OR attempts > 0"), 0);
    // An instance that shuts down gracefully removes its heartbeat.
    assert_eq!(shop.count("inbox_instances"), 0);
}

#[cfg(feature = "postgres")]
#[test]
fn pool_has_a_connection_for_every_lane_of_every_file() {
    let shop = Shop::new();
    let database = crate::database::Database::new();
    let url = database.url();
    query(&url, "CREATE TABLE invoices (n integer)");
    shop.write("orders", "lanes = 12", STORE);
    shop.write("billing", "lanes = 12", STORE);
    let check = |url: &str| shop.home.run(&[&BOTH[..], &["--check", "--database", url]].concat());
    check(&url).expect(0);
    let limited = check(&format!("{url}?connection_limit=20")).expect(2);
    limited.assert_prints(&["orders.toml and billing.toml have 24 lanes together", "raise it to 26"]);
}
