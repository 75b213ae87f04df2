//! OAUTHBEARER, on a private node that accepts unsigned tokens and ends a session when its token expires.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::{Duration, SystemTime};

use aftercommit_core::{Backlog, BrokerError, Destination, Message, Subscription};
use aftercommit_kafka::{Config, OAuthToken, connect};
use base64::Engine as _;
use base64::prelude::BASE64_URL_SAFE_NO_PAD;
use serde_json::json;
use test_servers::services::Certificates;
use test_servers::services::kafka::{Node, NodeOptions, Security};
use test_support::kafka::server::with_long_timeouts;
use tokio::task::block_in_place;

use crate::support::{TIMEOUT, ack, consume, send, take_one, until};

/// A short-lived client keeps its first token, of whose lifetime at least half is left. That must outlast a check on a busy
/// machine: near the expiry the client reauthenticates twice within a second, which Kafka refuses.
const LIFETIME: Duration = Duration::from_secs(20);

fn jwt(expires_at: SystemTime) -> String {
    let claims = json!({ "sub": "alice", "exp": expires_at.duration_since(SystemTime::UNIX_EPOCH).unwrap().as_secs_f64() });
    let [header, claims] =
        [json!({ "alg": "none" }), claims].map(|part| BASE64_URL_SAFE_NO_PAD.encode(part.to_string()));
    format!("{header}.{claims}.")
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn every_client_authenticates_with_renewed_tokens() {
    let secured = &[Security::Sasl, Security::SaslTls];
    let options =
        NodeOptions { extra_config: "connections.max.reauth.ms=60000\n", secured, ..NodeOptions::default() };
    let node = block_in_place(|| Node::start(options)).unwrap();
    let files = node.certificates().unwrap();
    let url = format!("kafkas://{}", node.secured(Security::SaslTls).unwrap());
    let config = || with_long_timeouts(Config::new(&url).unwrap()).with_authority(files.authority());
    let issued = Arc::new(AtomicUsize::new(0));
    let counter = Arc::clone(&issued);
    let certified =
        config().with_client_certificate(files.client_certificate(), files.encrypted_client_key());
    let renewing = certified.with_key_password(Certificates::KEY_PASSWORD).with_oauth(move || {
        counter.fetch_add(1, Ordering::Relaxed);
        Ok(OAuthToken::new(jwt(SystemTime::now() + LIFETIME), LIFETIME))
    });
    let broker = connect(renewing).await.unwrap();
    let subscription = Subscription::new("tester", "orders").unwrap().failures_at_broker();
    broker.declare(&subscription).await.unwrap();
    assert_eq!(broker.check(&subscription).await.unwrap(), []);

    let (publisher, mut source) =
        (broker.publisher().await.unwrap(), broker.source(&subscription).await.unwrap());
    for text in ["with the first tokens", "after they have expired"] {
        send(&*publisher, Destination::new("orders"), Message::new(text)).await.unwrap();
        consume(&mut source, text).await;
        let before = issued.load(Ordering::Relaxed);
        until("two more tokens", TIMEOUT, async || issued.load(Ordering::Relaxed) >= before + 2).await;
    }
    source.close().await.unwrap();

    // The administrative requests: settings are read, and settled dead letters are deleted.
    let operator = block_in_place(|| node.operator()).unwrap();
    block_in_place(|| operator.configure_topic("orders", &[("retention.ms", "1000")])).unwrap();
    until("the check sees the setting", TIMEOUT, async || {
        !broker.check(&subscription).await.unwrap().is_empty()
    })
    .await;
    send(&*publisher, broker.dead_letter(&subscription), Message::new("dead")).await.unwrap();
    let mut dead_letters = broker.dead_letters(&subscription).await.unwrap();
    ack(take_one(&mut dead_letters).await).await.unwrap();
    assert_eq!(dead_letters.backlog().await.unwrap(), Backlog::Drained);
    dead_letters.close().await.unwrap();
    assert_eq!(block_in_place(|| operator.ends("orders.tester.dead")).unwrap()[&0].first, 1);

    broker.retire(&subscription).await.unwrap();
    assert!(block_in_place(|| operator.committed("orders.tester", "orders")).unwrap().is_empty());
    until("the dead letters are deleted", TIMEOUT, async || {
        matches!(broker.dead_letters(&subscription).await, Err(BrokerError::Topology { .. }))
    })
    .await;

    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&file, jwt(SystemTime::now() + Duration::from_secs(600)) + "\r\n").unwrap();
    let plain = format!(
        "kafka://{}?security.protocol=sasl_plaintext&tokenfile={}",
        node.secured(Security::Sasl).unwrap(),
        file.path().display()
    );
    let broker = connect(with_long_timeouts(Config::new(&plain).unwrap())).await.unwrap();
    broker.declare(&Subscription::new("tester", "refunds").unwrap().failures_at_broker()).await.unwrap();

    let expired = jwt(SystemTime::UNIX_EPOCH);
    let token = OAuthToken::new(&expired, Duration::from_secs(600));
    let rejected = connect(config().with_oauth(move || Ok(token.clone()))).await.err().unwrap();
    assert!(
        matches!(rejected, BrokerError::Denied { .. }) && !format!("{rejected:?}").contains(&expired),
        "{rejected:?}"
    );
    let failed =
        connect(config().with_oauth(|| Err("the provider is unavailable".into()))).await.err().unwrap();
    assert!(failed.to_string().contains("the provider is unavailable"), "{failed}");
    block_in_place(|| drop((operator, node)));
}
