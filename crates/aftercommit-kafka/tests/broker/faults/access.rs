use std::net::TcpListener;
use std::time::{Duration, Instant};

use aftercommit_core::BrokerError;
use aftercommit_kafka::{Config, connect};

use crate::server::with_time;

/// Longer than a busy machine needs to detect the failure, and shorter than the maximum request timeout.
const SOON: Duration = Duration::from_secs(45);

async fn refused(config: Config) -> BrokerError {
    let since = Instant::now();
    let error = connect(config).await.err().expect("connecting should fail");
    assert!(since.elapsed() < SOON, "took {:?}", since.elapsed());
    let shown = format!("{error} {error:?}");
    assert!(!shown.contains("hunter2"), "{shown}");
    error
}

#[tokio::test]
async fn an_unreachable_host_is_named_quickly() {
    let unused = xtask::ports::reserve().unwrap();
    let port = unused.get();
    // Fails before the request timeout.
    let config = Config::new(&format!("kafka://u:hunter2@127.0.0.1:{port}")).unwrap();
    match refused(config.with_request_timeout(SOON * 2).unwrap()).await {
        BrokerError::Unreachable { address, reason, .. } => {
            assert_eq!(address, format!("127.0.0.1:{port}"));
            assert!(reason.contains("refused"), "{reason}");
        }
        error => panic!("{error:?}"),
    }
}

#[tokio::test]
async fn a_host_that_never_answers_is_given_up() {
    // Accepts connections through its backlog and never responds.
    let unresponsive = TcpListener::bind("127.0.0.1:0").unwrap();
    let url = format!("kafka://{}?request_timeout=300", unresponsive.local_addr().unwrap());
    let error = refused(Config::new(&url).unwrap()).await;
    assert!(matches!(error, BrokerError::Unreachable { .. }) && error.is_retryable(), "{error:?}");
}

#[tokio::test]
async fn a_name_that_nobody_knows_is_unreachable() {
    let error = refused(Config::new("kafka://no-such-host.invalid?request_timeout=2000").unwrap()).await;
    assert!(matches!(error, BrokerError::Unreachable { .. }), "{error:?}");
}

#[tokio::test]
async fn the_second_host_is_asked_where_the_first_does_not_answer() {
    let unused = xtask::ports::reserve().unwrap();
    let running = xtask::services::kafka::bootstrap().unwrap();
    let config = Config::new(&format!("kafka://127.0.0.1:{},{running}", unused.get())).unwrap();
    connect(with_time(config)).await.unwrap();
}

#[tokio::test]
async fn settings_that_contradict_each_other_are_found_before_connecting() {
    let config = Config::new("kafka://no-such-host.invalid").unwrap().with_authority("/no/such/file.pem");
    assert!(matches!(refused(config).await, BrokerError::Config(_)));
    let config = Config::new("kafkas://no-such-host.invalid").unwrap().with_authority("/no/such/file.pem");
    let error = refused(config).await;
    assert!(matches!(error, BrokerError::Config(_)) && error.to_string().contains("file.pem"), "{error:?}");
}
