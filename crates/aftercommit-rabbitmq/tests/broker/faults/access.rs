use std::net::TcpListener;
use std::time::Duration;

use aftercommit_core::{BrokerError, Concern, Finding};
use aftercommit_rabbitmq::{Config, connect};
use serde_json::json;
use test_servers::services::rabbitmq::{Node, NodeOptions};
use test_support::broker::{assert_denied, error_without};
use tokio::task::block_in_place;
use tokio::time::timeout;
use url::Url;

use crate::support::{TIMEOUT, config, long_timeouts};

async fn refused(config: Config) -> BrokerError {
    let result = timeout(TIMEOUT, connect(config)).await.expect("connect timed out");
    error_without(result, &["hunter2"])
}

#[tokio::test]
async fn wrong_password_is_denied() {
    assert_denied(&refused(config().with_credentials("guest", "hunter2")).await);
}

#[tokio::test]
async fn missing_virtual_host_is_denied_and_named() {
    let mut url = Url::parse(&test_servers::services::rabbitmq::url().unwrap()).unwrap();
    url.set_path("test-no-such-vhost");
    match refused(long_timeouts(Config::new(url.as_str()).unwrap())).await {
        BrokerError::Denied { reason, .. } => assert!(reason.contains("test-no-such-vhost"), "{reason}"),
        error => panic!("{error:?}"),
    }
}

#[tokio::test]
async fn refused_connection_names_the_host_without_waiting_for_the_timeout() {
    let unused = test_servers::ports::reserve().unwrap();
    let port = unused.get();
    let config = Config::new(&format!("amqp://u:hunter2@127.0.0.1:{port}")).unwrap();
    // Long enough that waiting for it would fail the test's time limit.
    match refused(config.with_connect_timeout(TIMEOUT * 2).unwrap()).await {
        BrokerError::Unreachable { address, .. } => assert_eq!(address, format!("127.0.0.1:{port}")),
        error => panic!("{error:?}"),
    }
}

#[tokio::test]
async fn unresponsive_host_times_out() {
    // The listen backlog accepts the connection, and nothing responds.
    let unresponsive = TcpListener::bind("127.0.0.1:0").unwrap();
    let url = format!("amqp://u:hunter2@{}", unresponsive.local_addr().unwrap());
    let config = Config::new(&url).unwrap().with_connect_timeout(Duration::from_millis(300)).unwrap();
    match refused(config).await {
        BrokerError::Unreachable { reason, .. } => assert!(reason.contains("300ms"), "{reason}"),
        error => panic!("{error:?}"),
    }
}

#[tokio::test]
async fn server_with_another_protocol_is_unreachable() {
    let management = Url::parse(&test_servers::services::rabbitmq::management_url().unwrap()).unwrap();
    let url = format!("amqp://u:hunter2@{}:{}", management.host_str().unwrap(), management.port().unwrap());
    let error = refused(Config::new(&url).unwrap()).await;
    assert!(matches!(error, BrokerError::Unreachable { .. }), "{error:?}");
}

#[tokio::test]
async fn wrong_credentials_for_the_management_api_are_reported_as_unchecked() {
    let mut management = Url::parse(&test_servers::services::rabbitmq::management_url().unwrap()).unwrap();
    management.set_password(Some("hunter2")).unwrap();
    let config = config().with_management(management.as_str()).unwrap();
    let queue = crate::support::Queue::with(config, "mgmt", None).await;
    let findings = queue.broker.check(&queue.subscription).await.unwrap();
    let is_reported = |it: &Finding| it.concern == Concern::Unchecked && it.what.contains("refused access");
    assert!(findings.iter().any(is_reported), "{findings:?}");
    assert!(!format!("{findings:?}").contains("hunter2"));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn node_at_its_connection_limit_is_skipped() {
    let full = block_in_place(|| Node::start(NodeOptions { extra_config: "" })).unwrap();
    // The same reply code as for `connection_max`, but it can be set once the node has started.
    block_in_place(|| full.operator().put("vhost-limits/%2f/max-connections", &json!({ "value": 0 })))
        .unwrap();
    let error = refused(long_timeouts(Config::new(&full.amqp_url()).unwrap())).await;
    assert!(error.to_string().contains("connection limit"), "{error}");
    let both = test_servers::services::rabbitmq::url()
        .unwrap()
        .replace('@', &format!("@127.0.0.1:{},", full.amqp_port()));
    connect(long_timeouts(Config::new(&both).unwrap())).await.unwrap();
}
