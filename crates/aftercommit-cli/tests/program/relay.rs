//! The `relay` command.

use aftercommit::Subscription;

use crate::run::Home;
use crate::service::{Service, count, declare, query};

const INSERT: &str = "INSERT INTO outbox_events (destination, routing_key, payload) \
    VALUES ('', 'orders', X'7b7d'), ('', 'nowhere', X'7b7d'); \
    INSERT INTO outbox_events (destination, routing_key, event_type) VALUES ('', 'notes', 'order.noted')";

/// Two of those events are published, and the other one is refused.
const RELAYED: &str = "outbox_events WHERE status = 'published' AND routing_key <> 'nowhere' \
    OR attempts > 0 AND routing_key = 'nowhere' AND last_error LIKE 'no queue%--allow-unroutable%'";

#[test]
fn relay_publishes_inserted_events_and_logs_refused_ones() {
    let home = Home::new();
    let database = home.url("sqlite", "shop.db");
    let queue = home.url("sqlqueue", "queue.db");
    home.migrate(&database);
    declare(&queue, &Subscription::new("inventory", "orders").unwrap());
    query(&database, INSERT);
    let mut command = home.command(&["relay", "--database", &database, "--broker", &queue]);
    command.args(["--allow-unroutable-type", "order.noted", "--consumer", "inventory", "--source", "orders"]);
    let mut relay = Service::spawn(&home, &mut command);
    relay.until("the events", |_| count(&database, RELAYED) >= 3);
    let stderr = relay.stop();
    assert!(stderr.contains("events are refused") && stderr.contains("nowhere"), "{stderr}");
}

#[test]
fn invalid_setting_exits_with_2() {
    let home = Home::new();
    home.migrate("sqlite:shop.db");
    let words = ["relay", "--database", "sqlite:shop.db", "--broker", "sqlqueue:queue.db", "--attempts", "0"];
    home.run(&words).expect_stderr(2, "attempts must not be 0");
    for (options, expected) in [
        (&["--lanes", "0"][..], "--lanes"),
        (&["--poll-every", "0s"], "from 1ms to 365d"),
        (&["--delays", "5m,1s"], "the first delay exceeds the longest"),
        (&["--lease", "2s"], "lease renewal"),
    ] {
        home.run(&[&words[..5], options].concat()).expect_stderr(2, expected);
    }
}

#[test]
fn relay_requires_an_existing_database_and_a_broker_url() {
    let home = Home::new();
    let output = home.run(&["relay", "--database", "sqlite:missing.db", "--broker", "sqlqueue:queue.db"]);
    output.expect_stderr(3, "file missing.db does not exist");
    home.run(&["relay", "--database", "sqlite:a.db"]).expect_stderr(2, "missing URL; pass --broker");
}
