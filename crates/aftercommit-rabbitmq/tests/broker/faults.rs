//! Connection, node and access failures.

mod access;
mod connection;
mod node;
mod queue;
mod tls;

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use aftercommit_conformance::proxy::Proxy;
use aftercommit_core::{Broker, Signal, Source};
use aftercommit_rabbitmq::Config;
use tokio::time::{Instant, sleep};
use url::Url;

use crate::support::{Queue, TIMEOUT, broker, long_timeouts};

/// A queue on the shared server, reached through a proxy.
struct Proxied {
    proxy: Arc<Proxy>,
    direct: Queue,
    broker: Arc<dyn Broker>,
}

impl Proxied {
    async fn new(label: &str) -> Self {
        Self::with(label, |config| config).await
    }

    async fn with(label: &str, configure: impl FnOnce(Config) -> Config) -> Self {
        let direct = Queue::new(label).await;
        let mut url = Url::parse(&test_servers::services::rabbitmq::url().unwrap()).unwrap();
        let upstream = format!("{}:{}", url.host_str().unwrap(), url.port().unwrap_or(5672));
        let proxy = Proxy::start(upstream.parse::<SocketAddr>().expect("not an IP address")).unwrap();
        url.set_port(Some(proxy.addr().port())).unwrap();
        let broker = broker(configure(long_timeouts(Config::new(url.as_str()).unwrap()))).await;
        Self { proxy: Arc::new(proxy), direct, broker }
    }

    async fn source(&self) -> Box<dyn Source> {
        self.broker.source(&self.direct.subscription).await.unwrap()
    }
}

/// Waits for a condition, with a timeout.
async fn until(what: &str, mut condition: impl FnMut() -> bool) {
    let deadline = Instant::now() + TIMEOUT;
    while !condition() {
        assert!(Instant::now() < deadline, "timed out after {TIMEOUT:?} waiting until {what}");
        sleep(Duration::from_millis(5)).await;
    }
}

async fn until_up(health: &Signal) {
    until("health is up", || health.is_up()).await;
}

async fn until_down(health: &Signal) {
    until("health is down", || !health.is_up()).await;
}
