use std::io::{BufRead as _, BufReader, Write as _};
use std::net::{TcpListener, TcpStream};
use std::time::{Duration, Instant};

use aftercommit_core::{BrokerError, Subscription};
use aftercommit_pulsar::{Config, connect};
use test_support::broker::error_without;
use test_support::pulsar::server::with_long_timeouts;

/// Less than the default connect and request timeouts together.
const BELOW_DEFAULT_TIMEOUT: Duration = Duration::from_secs(14);
/// An upper bound for a failure that waits for no timeout, even on a busy machine.
const FAIL_FAST: Duration = Duration::from_secs(60);

/// With these settings, every timeout is longer than [`FAIL_FAST`].
fn with_five_minute_timeouts(url: &str) -> Config {
    const SLOW: Duration = Duration::from_secs(300);
    let config = Config::new(url).unwrap().with_connect_timeout(SLOW).unwrap();
    config.with_request_timeout(SLOW).unwrap()
}

async fn connect_error(config: Config, within: Duration) -> BrokerError {
    let since = Instant::now();
    let error = error_without(connect(config).await, &["hunter2"]);
    assert!(since.elapsed() < within, "took {:?}", since.elapsed());
    error
}

#[tokio::test]
async fn unreachable_host_fails_fast_and_is_named() {
    let unused = test_servers::ports::reserve().unwrap();
    let port = unused.get();
    let config = with_five_minute_timeouts(&format!(
        "pulsar://127.0.0.1:{port}?token=hunter2&accept_plaintext_credentials=true"
    ));
    match connect_error(config, FAIL_FAST).await {
        BrokerError::Unreachable { address, reason, .. } => {
            assert_eq!(address, format!("127.0.0.1:{port}"));
            assert!(reason.contains("refused"), "{reason}");
        }
        error => panic!("{error:?}"),
    }
}

#[tokio::test]
async fn unresponsive_host_times_out_with_a_retryable_error() {
    // The listen backlog accepts the connection, and nothing responds.
    let unresponsive = TcpListener::bind("127.0.0.1:0").unwrap();
    let address = unresponsive.local_addr().unwrap();
    let url = format!("pulsar://{address}?connect_timeout=300&request_timeout=300&admin=http://{address}");
    let error = connect_error(Config::new(&url).unwrap(), BELOW_DEFAULT_TIMEOUT).await;
    assert!(matches!(error, BrokerError::Unreachable { .. }) && error.is_retryable(), "{error:?}");
}

#[tokio::test]
async fn unresolvable_host_name_is_unreachable() {
    let url = "pulsar://no-such-host.invalid?connect_timeout=300&request_timeout=300";
    let error = connect_error(Config::new(url).unwrap(), BELOW_DEFAULT_TIMEOUT).await;
    assert!(matches!(error, BrokerError::Unreachable { .. }), "{error:?}");
}

#[tokio::test]
async fn second_host_is_tried_when_the_first_is_unreachable() {
    let running = test_servers::services::pulsar::url().unwrap();
    let running = running.strip_prefix("pulsar://").unwrap();
    let unused = test_servers::ports::reserve().unwrap();
    let both = format!("pulsar://127.0.0.1:{},{running}", unused.get());
    connect(with_long_timeouts(Config::new(&both).unwrap())).await.unwrap();
}

#[tokio::test]
async fn unreachable_rest_api_fails_fast_and_is_named() {
    let running = test_servers::services::pulsar::url().unwrap();
    let unused = test_servers::ports::reserve().unwrap();
    let port = unused.get();
    let admin = format!("http://127.0.0.1:{port}");
    let error =
        connect_error(with_five_minute_timeouts(&running).with_admin(&admin).unwrap(), FAIL_FAST).await;
    let BrokerError::Unreachable { address, .. } = &error else { panic!("{error:?}") };
    assert_eq!(address, &admin, "the error should name the REST API, not the broker");
}

/// A REST API that knows every topic but none of their owners, like a broker that has just started or is moving a
/// topic.
fn mock_admin_without_owners() -> String {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let address = listener.local_addr().unwrap();
    let respond = |mut stream: TcpStream| {
        let mut lines = BufReader::new(stream.try_clone()?).lines();
        let request_line = lines.next().transpose()?.unwrap_or_default();
        while lines.next().transpose()?.is_some_and(|line| !line.is_empty()) {}
        let (status, body) = if request_line.contains("/subscription") {
            ("412 Precondition Failed", r#"{"reason":"Can't find owner for topic"}"#)
        } else {
            ("200 OK", r#"{"partitions":2}"#)
        };
        let length = body.len();
        write!(stream, "HTTP/1.1 {status}\r\nconnection: close\r\ncontent-length: {length}\r\n\r\n{body}")
    };
    std::thread::spawn(move || listener.incoming().map_while(Result::ok).try_for_each(respond));
    format!("http://{address}")
}

#[tokio::test]
async fn topic_without_an_owner_is_a_retryable_error() {
    let config = with_long_timeouts(Config::new(&test_servers::services::pulsar::url().unwrap()).unwrap());
    let broker = connect(config.with_admin(&mock_admin_without_owners()).unwrap()).await.unwrap();
    let subscription = Subscription::new("c", "t").unwrap().failures_at_broker();
    for error in [broker.source(&subscription).await.err(), broker.declare(&subscription).await.err()] {
        let error = error.expect("no broker should own the topic");
        assert!(error.is_retryable() && error.to_string().contains("find owner"), "{error:?}");
    }
}

#[tokio::test]
async fn invalid_settings_are_refused_before_connecting() {
    let config = || Config::new("pulsar+ssl://no-such-host.invalid").unwrap();
    for config in [
        config().with_authority("/no/such/file.pem"),
        config().with_token_file("/no/such/file.jwt"),
        config().with_token("hunter2").with_token_file("/no/such/file"),
        config().with_token("hunter2 with spaces"),
    ] {
        let error = connect_error(config, FAIL_FAST).await;
        assert!(matches!(error, BrokerError::Config(_)), "{error:?}");
    }
}
