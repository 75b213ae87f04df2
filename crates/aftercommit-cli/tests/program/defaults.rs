//! The order that a config file keeps without any option.

use serde_json::json;

use crate::each_database::on_databases;
use crate::job::Job;

on_databases!(two_instances_end_each_key_at_its_newest_value: on_sqlite, #[cfg(feature = "postgres")] on_postgres);
on_databases!(dead_letter_without_a_key_blocks_nothing);

fn two_instances_end_each_key_at_its_newest_value(database: Option<String>) {
    const ORDERS: usize = 50;
    const STEPS: usize = 3;
    let config = r#"id = ["/order", "/step"]
key = "/order"
[on."*"]
sql = "INSERT INTO orders VALUES (:id, :step) ON CONFLICT (id) DO UPDATE SET step = excluded.step"
params = { id.integer = "/order", step.integer = "/step" }"#;
    let job = Job::new(database, "CREATE TABLE orders (id int PRIMARY KEY, step int)", config);
    let mut first = job.start(&[]);
    let second = job.start(&[]);

    // A key's messages are adjacent, so competing instances would run them concurrently.
    let steps =
        |order: usize| (1..=STEPS).map(move |step| json!({ "order": order, "step": step }).to_string());
    job.publish((0..ORDERS).flat_map(steps), &[]);
    first.until("every message", |_| job.count("inbox_messages") == ORDERS * STEPS);
    first.stop();
    second.stop();
    assert_eq!(job.count(&format!("orders WHERE step = {STEPS}")), ORDERS);
}

fn dead_letter_without_a_key_blocks_nothing(database: Option<String>) {
    let schema = "CREATE TABLE accounts (id int PRIMARY KEY, digits int); INSERT INTO accounts VALUES (1, 0)";
    let config = r#"id = "/id"
retry = ["100ms", "100ms"]
[on."*"]
sql = "UPDATE accounts SET digits = digits * 10 + :n WHERE id = :account"
params = { account.integer = "/account", n.integer = "/n" }"#;
    let job = Job::new(database, schema, config);
    let messages = [
        json!({ "id": "first", "account": 1, "n": 1 }),
        json!({ "id": "invalid", "account": 1, "n": "many" }),
        json!({ "id": "second", "account": 1, "n": 2 }),
        json!({ "id": "no-row", "account": 2, "n": 9 }),
        json!({ "id": "third", "account": 1, "n": 3 }),
    ];
    job.publish(messages.map(|message| message.to_string()), &[]);

    let mut consumer = job.start(&[]);
    consumer.until("the valid messages in order", |_| job.count("accounts WHERE digits = 123") == 1);
    consumer.stop();
    let dead_letters = job.rows("SELECT message_id FROM inbox_failures WHERE state = 'dead' ORDER BY 1");
    assert_eq!(dead_letters, ["invalid", "no-row"]);
}
