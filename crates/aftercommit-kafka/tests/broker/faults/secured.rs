//! TLS and SASL, on a private node with its own CA. The node auto-creates topics on request, which our clients never
//! ask for.

use std::time::Duration;

use aftercommit_core::{BrokerError, Destination, Message, PublishError, Subscription};
use aftercommit_kafka::{Config, Sasl, connect};
use test_servers::services::Certificates;
use test_servers::services::kafka::{Node, NodeOptions, Security, User};
use test_support::broker::{assert_denied, error_without};
use test_support::kafka::server::with_long_timeouts;
use tokio::task::spawn_blocking;

use crate::support::{config_at, declared, send, unique};

const PASSWORD: &str = "hunter2";

/// The first handshakes with a new node are slow.
const REFUSED_WITHIN: Duration = Duration::from_secs(20);

async fn node() -> Node {
    let start = || {
        Node::start(NodeOptions {
            extra_config: "auto.create.topics.enable=true\n",
            secured: &[Security::Tls, Security::Sasl, Security::SaslTls],
            users: &[User { name: "alice", password: PASSWORD }],
            ..NodeOptions::default()
        })
    };
    let started = spawn_blocking(start).await.unwrap();
    started.unwrap_or_else(|error| panic!("no private Kafka node: {error}; `cargo xtask setup` installs it"))
}

async fn round_trip(config: Config) {
    let (broker, subscription) = declared(with_long_timeouts(config), "secured").await;
    assert_eq!(broker.check(&subscription).await.unwrap(), []);
    let publisher = broker.publisher().await.unwrap();
    // Larger than one TLS record.
    let body = "encrypted ".repeat(50_000);
    send(&*publisher, Destination::new(&subscription.source), Message::new(body)).await.unwrap();
    let source = broker.source(&subscription).await.unwrap();
    source.close().await.unwrap();
}

async fn connect_error(config: Config) -> BrokerError {
    let config = config.with_request_timeout(REFUSED_WITHIN).unwrap();
    error_without(connect(config).await, &[PASSWORD, "hunter3"])
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn tls_and_authentication_accept_only_valid_credentials() {
    let node = node().await;
    let files = node.certificates().expect("TLS is enabled");
    let url = |scheme: &str, security| format!("{scheme}://{}", node.secured(security).unwrap());
    let tls = url("kafkas", Security::Tls);
    let trusting = || Config::new(&tls).unwrap().with_authority(files.authority());

    round_trip(trusting()).await;
    round_trip(Config::new(&format!("{tls}?cacertfile={}", files.authority().display())).unwrap()).await;
    round_trip(trusting().with_client_certificate(files.client_certificate(), files.client_key())).await;
    let encrypted =
        || trusting().with_client_certificate(files.client_certificate(), files.encrypted_client_key());
    round_trip(encrypted().with_key_password(Certificates::KEY_PASSWORD)).await;
    assert!(matches!(connect_error(encrypted().with_key_password("hunter3")).await, BrokerError::Config(_)));
    let untrusted = connect_error(Config::new(&tls).unwrap()).await;
    assert!(matches!(untrusted, BrokerError::Unreachable { .. }), "{untrusted:?}");
    assert!(untrusted.to_string().contains("certificate"), "{untrusted}");
    let other_name = tls.replace("localhost", "127.0.0.1");
    let error = connect_error(Config::new(&other_name).unwrap().with_authority(files.authority())).await;
    assert!(matches!(error, BrokerError::Unreachable { .. }), "a hostname mismatch should fail: {error:?}");
    let plain = connect_error(Config::new(&tls.replace("kafkas", "kafka")).unwrap()).await;
    assert!(matches!(plain, BrokerError::Unreachable { .. }), "{plain:?}");

    let sasl = url("kafka", Security::Sasl) + "?security.protocol=sasl_plaintext";
    for mechanism in [Sasl::Plain, Sasl::ScramSha256, Sasl::ScramSha512] {
        let login =
            |password| Config::new(&sasl).unwrap().with_sasl(mechanism).with_credentials("alice", password);
        round_trip(login(PASSWORD)).await;
        assert_denied(&connect_error(login("hunter3")).await);
    }
    let at = |user: &str| sasl.replace("kafka://", &format!("kafka://{user}@"));
    round_trip(Config::new(&format!("{}&sasl=scram-sha-512", at(&format!("alice:{PASSWORD}")))).unwrap())
        .await;
    assert_denied(&connect_error(Config::new(&at("bob:hunter3")).unwrap()).await);

    let both = url("kafkas", Security::SaslTls);
    let both = Config::new(&both).unwrap().with_authority(files.authority()).with_sasl(Sasl::ScramSha256);
    round_trip(both.clone().with_credentials("alice", PASSWORD)).await;
    assert_denied(&connect_error(both.with_credentials("alice", "hunter3")).await);

    // As in the client configuration that a provider hands out.
    let properties = format!(
        "security.protocol=SASL_SSL&sasl.mechanisms=PLAIN&sasl.username=alice&sasl.password={PASSWORD}&ssl.ca.location={}&linger.ms=5",
        files.authority().display()
    );
    round_trip(Config::new(&format!("{}?{properties}", url("kafka", Security::SaslTls))).unwrap()).await;

    assert_no_auto_creation(&node).await;
    drop(spawn_blocking(move || drop(node)).await);
}

/// The node would create any topic that a client with librdkafka's defaults requests.
async fn assert_no_auto_creation(node: &Node) {
    let config = config_at(&node.bootstrap());
    let broker = connect(config).await.unwrap();
    let subscription = Subscription::new("tester", unique("auto")).unwrap().failures_at_broker();
    let publisher = broker.publisher().await.unwrap();
    for _ in 0..2 {
        let result = send(&*publisher, Destination::new(&subscription.source), Message::new("x")).await;
        assert!(matches!(result, Err(PublishError::Refused { later: true, .. })), "{result:?}");
        // The source topic, the dead-letter topic and four retry topics.
        assert_eq!(broker.check(&subscription).await.unwrap().len(), 6);
        assert!(broker.source(&subscription).await.is_err());
    }
}
