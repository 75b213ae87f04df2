//! OAuth 2, on a private node with tokens, and with a minimal provider that issues them.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::{Duration, SystemTime};

use aftercommit_core::{BrokerError, Destination, Message};
use aftercommit_pulsar::{Config, connect};
use serde_json::json;
use test_servers::services::pulsar::{Node, NodeOptions, start_issuer};
use test_support::pulsar::server::{started, with_long_timeouts};
use tokio::task::block_in_place;

use crate::shared::{declared, send};
use crate::support::{ack, take_one};

const SECRET: &str = "hunter2";

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn connections_and_the_rest_api_use_renewed_tokens() {
    let options = NodeOptions {
        tokens: true,
        extra_config: "authenticationRefreshCheckSeconds=1\n",
        ..NodeOptions::default()
    };
    let node: Arc<Node> = Arc::new(block_in_place(|| started(options)).unwrap());
    let issued = Arc::new(AtomicUsize::new(0));
    let (counter, signer) = (Arc::clone(&issued), Arc::downgrade(&node));
    let issuer = start_issuer(move || {
        counter.fetch_add(1, Ordering::Relaxed);
        signer.upgrade()?.token_until("operator", SystemTime::now() + Duration::from_secs(20))
    })
    .unwrap();
    let file = tempfile::NamedTempFile::new().unwrap();
    let config = |issuer: &str, secret: &str| {
        std::fs::write(
            &file,
            format!("\u{feff}{}\r\n", json!({ "client_id": "billing", "client_secret": secret })),
        )
        .unwrap();
        let keys = format!(
            "oauth2_issuer={issuer}&oauth2_credentials={}&oauth2_audience=orders",
            file.path().display()
        );
        with_long_timeouts(
            Config::new(&format!("{}&accept_plaintext_credentials=true&{keys}", node.url())).unwrap(),
        )
    };

    let (broker, subscription) = declared(config(&issuer, SECRET), "oauth").await;
    let (publisher, mut source) =
        (broker.publisher().await.unwrap(), broker.source(&subscription).await.unwrap());
    send(&*publisher, Destination::new(&subscription.source), Message::new("x")).await.unwrap();
    let first = take_one(&mut source).await;
    // The client library cannot reauthenticate an open connection, so the broker closes it when the token expires.
    let before = issued.load(Ordering::Relaxed);
    let redelivered = take_one(&mut source).await;
    assert!(first.is_lost() && issued.load(Ordering::Relaxed) > before);
    ack(redelivered).await.unwrap();
    send(&*publisher, Destination::new(&subscription.source), Message::new("y")).await.unwrap();
    assert_eq!(broker.check(&subscription).await.unwrap(), []);
    source.close().await.unwrap();

    let denied = connect(config(&issuer, "hunter3")).await.err().unwrap();
    assert!(
        matches!(denied, BrokerError::Denied { .. }) && denied.to_string().contains("invalid_client"),
        "{denied:?}"
    );
    let unused = test_servers::ports::reserve().unwrap();
    let unavailable =
        connect(config(&format!("http://127.0.0.1:{}/", unused.get()), SECRET)).await.err().unwrap();
    assert!(unavailable.is_retryable() && unavailable.to_string().contains("OAuth 2"), "{unavailable:?}");
    assert!(!format!("{denied:?} {unavailable:?}").contains("hunter"));
    block_in_place(|| drop(node));
}
