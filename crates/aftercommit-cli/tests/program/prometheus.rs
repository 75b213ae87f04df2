//! A real Prometheus scrapes a relay and a consumer, with the rules and the dashboard of docker/.

use std::collections::BTreeSet;
use std::fs;
use std::process::{Command, Stdio};

use serde_json::Value;

use crate::service::{Background, Service, example_home, get, query, until};

const DOCKER: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../../docker");

fn start_prometheus(home: &crate::run::Home, address: &str, targets: &[String]) -> Background {
    let config = fs::read_to_string(format!("{DOCKER}/prometheus/prometheus.yml")).unwrap();
    let config =
        config.replace("15s", "1s").replace("alerts.yml", &format!("{DOCKER}/prometheus/alerts.yml"));
    home.write("prometheus.yml", config.replace(r#"["127.0.0.1:9464"]"#, &format!("{targets:?}")));
    let mut command = Command::new("prometheus");
    command.args(["--config.file=prometheus.yml", "--storage.tsdb.path=data"]);
    command.arg(format!("--web.listen-address={address}")).current_dir(home.path("")).stderr(Stdio::null());
    Background(command.spawn().expect("no Prometheus; `cargo xtask setup` installs it"))
}

/// The series that an expression returns.
fn evaluate(address: &str, expression: &str) -> Vec<Value> {
    let encoded: String = expression.bytes().map(|byte| format!("%{byte:02x}")).collect();
    let (status, body) = get(address, &format!("/api/v1/query?query={encoded}"));
    assert_eq!(status, 200, "{expression}: {body}");
    serde_json::from_str::<Value>(&body).unwrap()["data"]["result"].as_array().unwrap().clone()
}

/// On Kafka, because one rule is about its deleted records.
#[test]
fn every_metric_of_the_rules_and_the_dashboard_is_scraped() {
    let ((home, database), kafka) =
        (example_home(), test_servers::services::kafka::Node::start(Default::default()).unwrap());
    let options = [
        "--broker",
        &format!("kafka://{}", kafka.bootstrap()),
        "--database",
        &database,
        "--listen",
        "127.0.0.1:0",
    ];
    let mut consumer =
        Service::start(&home, &[&["consume", "--config", "stock.toml"], &options[..]].concat());
    consumer.until_logged("consuming from");
    let mut relay = Service::start(&home, &[&["relay"], &options[..]].concat());
    let port = test_servers::ports::reserve().unwrap();
    let address = format!("127.0.0.1:{}", port.get());
    let _prometheus = start_prometheus(&home, &address, &[relay.address(), consumer.address()]);
    until("Prometheus", || get(&address, "/-/ready").0 == 200);
    let has = |expression: &str| until(expression, || !evaluate(&address, expression).is_empty());
    has("sum(aftercommit_ready) == 2");

    let orders = r#"(CAST('{"orderId":1,"sku":"pear","qty":1}' AS BLOB)), (CAST('{"orderId":2}' AS BLOB))"#;
    query(
        &database,
        &format!(
            "INSERT INTO outbox_events (destination, event_type, payload) SELECT 'orders', 'order.created', * FROM (VALUES {orders})"
        ),
    );
    has(r#"aftercommit_outbox_events_total{result="published"} == 2"#);
    has(r#"ALERTS{alertname="AftercommitDeadLetters", consumer="inventory"}"#);
    has("aftercommit_consumer_lag == 0");

    let [rules, dashboard] = ["prometheus/alerts.yml", "grafana/dashboard.json"]
        .map(|file| fs::read_to_string(format!("{DOCKER}/{file}")).unwrap());
    let words = [&rules, &dashboard]
        .into_iter()
        .flat_map(|text| text.split(|it: char| !it.is_alphanumeric() && it != '_'));
    let metrics: BTreeSet<_> = words.filter(|word| word.starts_with("aftercommit_")).collect();
    assert!(metrics.len() > 12, "{metrics:?}");
    metrics.into_iter().for_each(has);
    let dashboard: Value = serde_json::from_str(&dashboard).unwrap();
    for target in
        dashboard["panels"].as_array().unwrap().iter().flat_map(|panel| panel["targets"].as_array().unwrap())
    {
        has(&target["expr"].as_str().unwrap().replace("$job", ".*").replace("$__rate_interval", "1m"));
    }
}
