//! `--listen`, `--log-format` and `--wait`, without a server.

use std::net::TcpListener;

use crate::service::{Service, example_home, get};

#[test]
fn consumer_serves_its_metrics_and_logs_only_json() {
    let (home, _) = example_home();
    home.run(&["publish", "orders.jsonl", "--config", "stock.toml", "--type", "order.created"]).expect(0);
    home.write("bad.jsonl", r#"{"orderId": "a\nb\u009b", "sku": "plum"}"#);
    home.run(&["publish", "bad.jsonl", "--config", "stock.toml", "--type", "order.created"]).expect(0);
    let mut consumer = Service::start(
        &home,
        &["consume", "--config", "stock.toml", "--listen", "127.0.0.1:0", "--log-format", "json"],
    );
    let address = consumer.address();
    consumer.until_logged("applied 3, duplicates 1, retried 0, dead-lettered 1");
    assert_eq!(["/healthz", "/readyz", "/"].map(|path| get(&address, path).0), [200, 200, 404]);
    let metrics = get(&address, "/metrics").1;
    for line in [
        r#"aftercommit_messages_total{consumer="inventory",product="sqlqueue",outcome="applied"} 3"#,
        "aftercommit_ready 1",
    ] {
        assert!(metrics.lines().any(|known| known == line), "{metrics}");
    }
    let events: Vec<serde_json::Value> =
        consumer.stop().lines().map(|line| serde_json::from_str(line).expect(line)).collect();
    let error = events.iter().find(|event| event["level"] == "ERROR").unwrap();
    assert_eq!([&error["message_id"], &error["error"]], [r"a\nb\u{9b}", "the field /qty is missing or null"]);
}

#[test]
fn relay_is_not_ready_while_its_consumer_has_no_queue() {
    let (home, _) = example_home();
    home.migrate("sqlite:stock.db");
    let line = "relay --database sqlite:stock.db --broker sqlqueue:queue.db --consumer c --source s --listen 127.0.0.1:0";
    let mut relay = Service::start(&home, &line.split(' ').collect::<Vec<_>>());
    let address = relay.address();
    relay.until("the reason", |_| get(&address, "/readyz").1.starts_with("routes: "));
    assert_eq!(["/healthz", "/readyz"].map(|path| get(&address, path).0), [200, 503]);
    assert!(get(&address, "/metrics").1.contains("\naftercommit_ready 0\n"));
    relay.stop();
}

#[test]
fn unusable_listen_address_is_named() {
    let ((home, _), taken) = (example_home(), TcpListener::bind("127.0.0.1:0").unwrap());
    let listen = |address: &str| {
        home.run(&["consume", "--config", "stock.toml", "--log-format", "json", "--listen", address])
    };
    let error: serde_json::Value =
        serde_json::from_str(&listen(&taken.local_addr().unwrap().to_string()).expect(3).err).unwrap();
    assert!(error["message"].as_str().unwrap().starts_with("failed to listen on 127.0.0.1:"), "{error}");
    listen("9464").expect_stderr(2, "expected HOST:PORT");
}

#[cfg(feature = "postgres")]
#[test]
fn wait_ends_on_timeout_or_signal_and_skips_a_refused_login() {
    let ((home, _), port) = (example_home(), test_servers::ports::reserve().unwrap());
    let closed = format!("postgres://127.0.0.1:{}/db", port.get());
    let relay = ["relay", "--broker", "sqlqueue:queue.db", "--database", &closed];
    home.run(&[&relay[..], &["--wait", "1s"]].concat()).expect_stderr(3, "waiting for a server");
    assert!(!home.run(&[&relay[..], &["--wait", "0s"]].concat()).expect(3).err.contains("waiting"));
    let mut waiting = Service::start(&home, &relay);
    waiting.until_logged("waiting for a server");
    waiting.stop();
    let unknown_role = test_servers::services::postgres::url().unwrap().replacen("://", "://no-such-", 1);
    let refused = home.run(&[&relay[..4], &[&unknown_role, "--wait", "20s"]].concat()).expect(3);
    assert!(!refused.err.contains("waiting"));
}
