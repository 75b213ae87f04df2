//! Tokens that expire while a connection uses them.

use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime};

use aftercommit_core::{
    Broker, BrokerError, Delivery, Destination, Message, PublishError, Settled, Source, Subscription,
};
use aftercommit_pulsar::{Config, connect};
use futures_util::future::join;
use test_servers::services::pulsar::NodeOptions;
use test_support::pulsar::server::{started, with_long_timeouts};
use tokio::task::spawn_blocking;
use tokio::time::sleep;

use crate::shared::{declared, send, send_retry, unique};
use crate::support::{TIMEOUT, ack, number, take_one, until_down, until_down_with, until_up};

/// Long enough to open a source and a publisher, even on a busy machine.
const TOKEN_LIFETIME: Duration = Duration::from_secs(30);
/// How often the broker checks for expired tokens.
const FAST_AUTH_REFRESH: &str = "authenticationRefreshCheckSeconds=1";

/// A token file, deleted on drop.
struct TokenFile(PathBuf);

impl TokenFile {
    fn new(token: &str) -> Self {
        let file = Self(std::env::temp_dir().join(unique("token")));
        file.write(token);
        file
    }

    /// Replaces the file atomically, as token rotation does.
    fn write(&self, token: &str) {
        let new = self.0.with_extension("new");
        std::fs::write(&new, token).unwrap();
        std::fs::rename(&new, &self.0).unwrap();
    }

    fn path(&self) -> &Path {
        &self.0
    }
}

impl Drop for TokenFile {
    fn drop(&mut self) {
        let _ = std::fs::remove_file(&self.0);
    }
}

/// A source and a publisher for a declared topic, authenticated by the token file.
struct Endpoints {
    broker: std::sync::Arc<dyn Broker>,
    source: Box<dyn Source>,
    publisher: Box<dyn aftercommit_core::Publisher>,
    subscription: Subscription,
}

impl Endpoints {
    async fn open(url: &str, file: &TokenFile, subscription: Subscription) -> Self {
        let config = with_long_timeouts(Config::new(url).unwrap()).with_token_file(file.path());
        let broker = connect(config).await.unwrap();
        let source = broker.source(&subscription).await.unwrap();
        let publisher = broker.publisher().await.unwrap();
        Self { broker, source, publisher, subscription }
    }

    fn to(&self) -> Destination {
        Destination::new(&self.subscription.source)
    }

    async fn send(&self, number: usize) {
        send(&*self.publisher, self.to(), Message::new(number.to_string())).await.unwrap();
    }

    async fn take(&mut self) -> Delivery {
        take_one(&mut self.source).await
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn token_expiry_redelivers_and_pauses_clients_until_renewal() {
    let options = NodeOptions { tokens: true, extra_config: FAST_AUTH_REFRESH, ..NodeOptions::default() };
    let node =
        spawn_blocking(move || started(options)).await.unwrap().unwrap_or_else(|error| panic!("{error}"));
    let url = format!("{}&accept_plaintext_credentials=true", node.url());
    let permanent = node.token("operator").unwrap();
    let operator = with_long_timeouts(Config::new(&url).unwrap()).with_token(&permanent);
    let (_, first) = declared(operator.clone(), "expiring").await;
    let (_, second) = declared(operator, "expiring").await;
    let expiry = SystemTime::now() + TOKEN_LIFETIME;
    let expiring = node.token_until("operator", expiry).unwrap();
    let (renewed, expired) = (TokenFile::new(&expiring), TokenFile::new(&expiring));
    let opening = join(Endpoints::open(&url, &renewed, first), Endpoints::open(&url, &expired, second));
    let (mut one, mut other) = opening.await;
    join(one.send(1), other.send(1)).await;
    let (kept, lost) = (one.take().await, other.take().await);
    renewed.write(&permanent);

    // The client library cannot reauthenticate an open connection, so the broker closes it when the token expires.
    until_down(&other.source.health()).await;
    let redelivered = one.take().await;
    assert!(kept.is_lost());
    // Token expiry has a resolution of one second.
    assert!(SystemTime::now() + Duration::from_secs(1) >= expiry, "lost before the token expired");
    assert_eq!(number(&redelivered), 1);
    assert_eq!(ack(redelivered).await.unwrap(), Settled::Confirmed);
    until_up(&one.source.health()).await;
    send_retry(&*one.publisher, &one.to(), "2").await;
    assert_eq!(number(&one.take().await), 2);

    // The REST API's response to the first attempt to resubscribe.
    until_down_with(&other.source.health(), "401").await;
    let config = with_long_timeouts(Config::new(&url).unwrap()).with_token_file(expired.path());
    let error = connect(config).await.err().unwrap();
    assert!(matches!(error, BrokerError::Denied { .. }), "{error:?}");
    let error = other.broker.check(&other.subscription).await.unwrap_err();
    assert!(matches!(error, BrokerError::Denied { .. }), "{error:?}");
    let refused = async {
        loop {
            match send(&*other.publisher, other.to(), Message::new("3")).await {
                Err(PublishError::Refused { later, .. }) => return later,
                // The connections are not all closed in the same second.
                Ok(_) | Err(PublishError::Unknown { .. }) => sleep(Duration::from_millis(50)).await,
                result => panic!("{result:?}"),
            }
        }
    };
    assert!(tokio::time::timeout(TIMEOUT, refused).await.unwrap(), "the refusal should be retryable");

    expired.write(&permanent);
    until_up(&other.source.health()).await;
    assert!(lost.is_lost());
    let redelivered = other.take().await;
    assert_eq!(number(&redelivered), 1);
    assert_eq!(ack(redelivered).await.unwrap(), Settled::Confirmed);
    send_retry(&*other.publisher, &other.to(), "3").await;
    assert_eq!(number(&other.take().await), 3);
    drop((one, other));
    drop(spawn_blocking(move || drop(node)).await);
}
