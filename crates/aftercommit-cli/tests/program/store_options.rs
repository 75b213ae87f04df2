//! The flags for the store's options.

use aftercommit::Subscription;
use test_servers::services::postgres::{Node, NodeOptions};

use crate::job::Job;
use crate::run::Home;
use crate::service::{Service, declare, until};

#[test]
fn table_prefix_selects_the_tables_in_every_command() {
    let (home, postgres) = (Home::new(), crate::database::Database::new());
    for url in ["sqlite:shop.db", &postgres.url()] {
        let run = |words: &[&str]| {
            home.run(&[words, &["--database", url, "--table-prefix", "Shop_"]].concat()).expect(0)
        };
        assert!(run(&["migrate"]).out.starts_with("created the Shop_inbox_ and Shop_outbox_ tables"));
        assert!(run(&["migrate"]).out.starts_with("nothing to do"));
        for command in ["inbox", "outbox"] {
            run(&[command, "stats"]);
            home.run(&[command, "stats", "--database", url]).expect(3);
        }
    }
}

#[test]
fn inapplicable_option_or_invalid_value_is_a_usage_error() {
    let (home, postgres) = (Home::new(), test_servers::services::postgres::url().unwrap());
    for (url, option, value) in [
        ("sqlite:shop.db", "--lock-timeout", "1s"),
        ("sqlite:shop.db", "--table-prefix", "a'b"),
        (&postgres, "--busy-timeout", "1s"),
        (&postgres, "--statement-timeout", "0s"),
    ] {
        home.run(&["migrate", "--database", url, option, value]).expect(2);
    }
    assert!(!home.path("shop.db").exists());
}

#[test]
fn relay_accepts_fsync_off_only_with_its_flag() {
    let (home, node) = (Home::new(), Node::start(NodeOptions { extra_config: "fsync = off" }).unwrap());
    let url = node.url();
    let queue = home.url("sqlqueue", "queue.db");
    declare(&queue, &Subscription::new("billing", "orders").unwrap());
    home.run(&["migrate", "--database", &url]).expect_stderr(0, "fsync");
    node.sql("INSERT INTO outbox_events (destination, routing_key, payload) VALUES ('', 'orders', '{}')")
        .unwrap();

    let relay = ["relay", "--database", &url, "--broker", &queue];
    home.run(&relay).expect_stderr(3, "--allow-unsafe-setting=fsync");
    let _relay = Service::spawn(&home, home.command(&relay).arg("--allow-unsafe-commit"));
    until("the event to be published", || {
        node.sql("SELECT status FROM outbox_events").unwrap().trim() == "published"
    });
}

#[test]
fn unsupported_channel_binding_is_reported_once() {
    let url = format!("{}?channel_binding=require", test_servers::services::postgres::url().unwrap());
    let output = Home::new().run(&["migrate", "--database", &url]).expect(3);
    assert_eq!(output.err.matches("no channel binding").count(), 1, "{}", output.err);
}

#[test]
fn schema_of_a_config_file_selects_the_tables_in_every_command() {
    let database = crate::database::Database::new();
    let config = "schema = 'shop'\nid = '/id'\nfailures = 'database'\nrelay = true\n\
        [on.'*']\nsql = 'INSERT INTO effects VALUES (:n)'\nparams.n.integer = '/n'";
    let job = Job::new(Some(database.url()), "CREATE TABLE effects (n integer)", config);
    job.run("migrate").expect_prints(0, &["the schema shop"]);
    job.publish([r#"{"id": "good", "n": 1}"#, r#"{"id": "bad"}"#].map(str::to_owned), &[]);
    let mut consumer = job.start(&[]);
    consumer.until_logged("applied 1, duplicates 0, retried 0, dead-lettered 1");
    consumer.stop();
    job.rows(
        "INSERT INTO shop.outbox_events (destination, event_id, status) VALUES ('d', 'evt-1', 'failed')",
    );

    for (line, code, expected) in [
        ("status", 1, "dead letter"),
        ("doctor", 0, "dead letter"),
        ("dlq list", 0, "bad"),
        ("inbox show --id good", 0, "good"),
        ("outbox list", 0, "evt-1"),
        ("consumer pause", 0, "paused c"),
        ("dlq move --source s --to t", 0, "moved 1"),
        ("audit", 0, "pause"),
        ("init --sample in.jsonl --table effects", 0, "schema = \"shop\""),
        ("inbox stats --schema other", 3, "other"),
    ] {
        job.run(line).expect_prints(code, &[expected]);
    }
    let mut relay = Service::start(&job.home, &["relay", "--config", "c.toml"]);
    relay.until_logged("publishing events");
    relay.stop();
    let in_public = job.rows("SELECT tablename::text FROM pg_tables WHERE schemaname = 'public'");
    assert_eq!(in_public, ["effects"]);
}
