use std::net::TcpListener;
use std::time::{Duration, Instant};

use aftercommit_core::BrokerError;
use aftercommit_kafka::{Config, connect};
use test_support::broker::error_without;
use test_support::kafka::server::with_long_timeouts;

/// Longer than a busy machine needs to detect the failure, and shorter than the maximum request timeout.
const FAIL_FAST: Duration = Duration::from_secs(45);

async fn connect_error(config: Config) -> BrokerError {
    let since = Instant::now();
    let error = error_without(connect(config).await, &["hunter2"]);
    assert!(since.elapsed() < FAIL_FAST, "took {:?}", since.elapsed());
    error
}

#[tokio::test]
async fn unreachable_host_fails_fast_and_is_named() {
    let unused = test_servers::ports::reserve().unwrap();
    let port = unused.get();
    // Fails before the request timeout.
    let config =
        Config::new(&format!("kafka://u:hunter2@127.0.0.1:{port}?security.protocol=sasl_plaintext")).unwrap();
    match connect_error(config.with_request_timeout(FAIL_FAST * 2).unwrap()).await {
        BrokerError::Unreachable { address, reason, .. } => {
            assert_eq!(address, format!("127.0.0.1:{port}"));
            assert!(reason.contains("refused"), "{reason}");
        }
        error => panic!("{error:?}"),
    }
}

#[tokio::test]
async fn unresponsive_host_times_out_with_a_retryable_error() {
    // Accepts connections through its backlog and never responds.
    let unresponsive = TcpListener::bind("127.0.0.1:0").unwrap();
    let url = format!("kafka://{}?request_timeout=300", unresponsive.local_addr().unwrap());
    let error = connect_error(Config::new(&url).unwrap()).await;
    assert!(matches!(error, BrokerError::Unreachable { .. }) && error.is_retryable(), "{error:?}");
}

#[tokio::test]
async fn unresolvable_host_name_is_unreachable() {
    let error =
        connect_error(Config::new("kafka://no-such-host.invalid?request_timeout=2000").unwrap()).await;
    assert!(matches!(error, BrokerError::Unreachable { .. }), "{error:?}");
}

#[tokio::test]
async fn second_host_is_tried_when_the_first_is_unreachable() {
    let unused = test_servers::ports::reserve().unwrap();
    let running = test_servers::services::kafka::bootstrap().unwrap();
    let config = Config::new(&format!("kafka://127.0.0.1:{},{running}", unused.get())).unwrap();
    connect(with_long_timeouts(config)).await.unwrap();
}

#[tokio::test]
async fn invalid_settings_are_refused_before_connecting() {
    let config = Config::new("kafka://no-such-host.invalid").unwrap().with_authority("/no/such/file.pem");
    assert!(matches!(connect_error(config).await, BrokerError::Config(_)));
    let config = Config::new("kafkas://no-such-host.invalid").unwrap().with_authority("/no/such/file.pem");
    let error = connect_error(config).await;
    assert!(matches!(error, BrokerError::Config(_)) && error.to_string().contains("file.pem"), "{error:?}");
}
