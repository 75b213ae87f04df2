//! Span export from `consume` and `relay`, on a queue file and SQLite.

use crate::collector::{Collector, attribute};
use crate::run::{Home, Output};
use crate::service::{Service, example_home, query};

const ENDPOINT: &str = "OTEL_EXPORTER_OTLP_ENDPOINT";
const TRACE: u128 = 0x0af7_6519_16cd_43dd_8448_eb21_1c80_319c;
const PARENT: u64 = 0xb7ad_6b71_6920_3331;
const CONSUME: [&str; 3] = ["consume", "--config", "stock.toml"];
/// Only a shutdown exports spans within the time of a test.
const ONLY_AT_SHUTDOWN: (&str, &str) = ("OTEL_BSP_SCHEDULE_DELAY", "3600000");
const ONE_AT_A_TIME: (&str, &str) = ("OTEL_BSP_MAX_EXPORT_BATCH_SIZE", "1");

fn traceparent() -> String {
    format!("00-{TRACE:032x}-{PARENT:016x}-01")
}

fn start(home: &Home, arguments: &[&str], variables: &[(&str, &str)]) -> Service {
    Service::spawn(home, home.command(arguments).env("NO_PROXY", "127.0.0.1").envs(variables.iter().copied()))
}

/// Publishes a message for each id, and waits until `consume` has applied them.
fn consume(ids: std::ops::Range<u32>, variables: &[(&str, &str)]) -> (Home, Service) {
    let (home, database) = example_home();
    let line =
        |id| format!("{{\"orderId\":\"o-{id}\",\"sku\":\"apple\",\"qty\":1,\"card\":\"in-the-body\"}}\n");
    home.write("in.jsonl", ids.clone().map(line).collect::<String>());
    let header = format!("traceparent={}", traceparent());
    home.run_line("publish in.jsonl --config stock.toml --type order.created", &["--header", &header])
        .expect(0);
    let mut consumer = start(&home, &CONSUME, variables);
    consumer.until_logged(&format!("applied {},", ids.len()));
    assert_eq!(
        query(&database, "SELECT '' || n FROM stock WHERE sku = 'apple'"),
        [(100 - ids.len()).to_string()]
    );
    (home, consumer)
}

#[test]
fn consume_exports_a_child_of_the_message_with_any_log_filter() {
    for filter in ["", "off", "trace"] {
        let collector = Collector::start(Some(200));
        let token = ("OTEL_EXPORTER_OTLP_HEADERS", "authorization=Bearer%20s3cret");
        let (_home, consumer) =
            consume(0..1, &[(ENDPOINT, &collector.url), ("RUST_LOG", filter), token, ONLY_AT_SHUTDOWN]);
        let log = consumer.stop();
        assert!(!log.contains("s3cret") && !log.contains("failed to export"), "{log}");
        assert_eq!(log.contains("process{"), filter == "trace", "{log}");

        let [(service, span)] = &collector.spans()[..] else { panic!("{:?}", collector.spans()) };
        assert_eq!((service.as_str(), span.name.as_str()), ("aftercommit", "process orders.inventory"));
        assert_eq!(span.trace_id, TRACE.to_be_bytes());
        assert_eq!(span.parent_span_id, PARENT.to_be_bytes());
        assert_eq!(attribute(&span.attributes, "messaging.message.id"), "o-0");
        assert_eq!(span.events, []);
        let request = &collector.requests()[0];
        assert!(
            request.head.starts_with("post /v1/traces ")
                && request.head.contains("authorization: bearer s3cret")
        );
        assert!(!String::from_utf8_lossy(&request.body).contains("in-the-body"));
    }
}

#[test]
fn relay_exports_a_child_of_the_event() {
    let ((home, database), collector) = (example_home(), Collector::start(Some(200)));
    home.run(&["publish", "--config", "stock.toml", "--type", "order.created"]).expect(0);
    home.migrate(&database);
    let insert = "INSERT INTO outbox_events (destination, routing_key, payload, headers) VALUES ('orders', 'order.created', X'7b7d'";
    query(&database, &format!("{insert}, '{{\"traceparent\":\"{}\"}}')", traceparent()));
    let url = format!("{}/spans", collector.url);
    let variables = [
        ("OTEL_EXPORTER_OTLP_TRACES_ENDPOINT", url.as_str()),
        ("OTEL_SERVICE_NAME", "shop"),
        ONLY_AT_SHUTDOWN,
    ];
    let mut relay =
        start(&home, &["relay", "--database", &database, "--broker", "sqlqueue:queue.db"], &variables);
    relay.until("the publish", |_| query(&database, "SELECT status FROM outbox_events") == ["published"]);
    relay.stop();

    let [(service, span)] = &collector.spans()[..] else { panic!("{:?}", collector.spans()) };
    assert_eq!((service.as_str(), span.name.as_str()), ("shop", "publish orders"));
    assert_eq!(span.trace_id, TRACE.to_be_bytes());
    assert_eq!(span.parent_span_id, PARENT.to_be_bytes());
    assert!(collector.requests()[0].head.starts_with("post /spans "));
}

#[test]
fn standard_variables_turn_the_export_off() {
    for off in [
        ("OTEL_SDK_DISABLED", "true"),
        ("OTEL_TRACES_EXPORTER", "none"),
        ("OTEL_TRACES_SAMPLER", "always_off"),
    ] {
        let collector = Collector::start(Some(200));
        let (_home, consumer) = consume(0..1, &[(ENDPOINT, &collector.url), off]);
        consumer.stop();
        assert!(collector.requests().is_empty(), "{off:?}");
    }
}

#[test]
fn failing_collector_causes_one_warning() {
    let collector = Collector::start(Some(401));
    let url = collector.url.replace("://", "://user:s3cret@");
    let (_home, mut consumer) = consume(0..20, &[(ENDPOINT, &url), ONE_AT_A_TIME]);
    consumer.until("the exports", |_| collector.requests().len() == 20);
    let log = consumer.stop();
    assert_eq!(log.matches("failed to export spans: the collector returned 401").count(), 1, "{log}");
    assert!(!log.contains("s3cret"), "{log}");
}

#[test]
fn unresponsive_collector_blocks_neither_messages_nor_shutdown() {
    let collector = Collector::start(None);
    let limits = [("OTEL_EXPORTER_OTLP_TIMEOUT", "3600000"), ("OTEL_BSP_MAX_QUEUE_SIZE", "2"), ONE_AT_A_TIME];
    let (_home, consumer) = consume(0..50, &[&limits[..], &[(ENDPOINT, &collector.url)]].concat());
    let log = consumer.stop();
    assert!(log.contains("failed to export the last spans"), "{log}");
}

#[test]
fn invalid_settings_are_reported_and_do_not_prevent_the_start() {
    let ((home, _), collector) = (example_home(), Collector::start(Some(200)));
    for (name, value, expected) in [
        ("OTEL_EXPORTER_OTLP_PROTOCOL", "grpc", "only as http/protobuf"),
        #[cfg(not(feature = "otel-tls"))]
        (ENDPOINT, "https://127.0.0.1", "--features otel-tls"),
        #[cfg(feature = "otel-tls")]
        ("OTEL_EXPORTER_OTLP_CERTIFICATE", "stock.toml", "it has no certificate"),
        (ENDPOINT, "user:s3cret@127.0.0.1", "is not an HTTP URL"),
    ] {
        let mut check = home.command(&CONSUME);
        let error =
            Output::of(check.arg("--check").env(ENDPOINT, &collector.url).env(name, value)).expect(0).err;
        assert!(error.starts_with("exporting no spans: "), "{error}");
        assert!(error.contains(name) && error.contains(expected) && !error.contains("s3cret"), "{error}");
    }
}
