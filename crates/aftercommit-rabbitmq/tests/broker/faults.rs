//! Connection, node and access failures.

mod access;
mod connection;
mod node;
mod queue;
mod tls;

use std::net::SocketAddr;
use std::sync::Arc;

use aftercommit_conformance::proxy::Proxy;
use aftercommit_core::{Broker, Source};
use aftercommit_rabbitmq::Config;
use test_support::broker::{until_down, until_up};
use url::Url;

use crate::support::{Queue, broker, long_timeouts};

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
