//! A private broker, and the proxies through which the processes reach it.

use std::net::{Ipv4Addr, SocketAddr};
use std::sync::atomic::{AtomicBool, Ordering};

use aftercommit_conformance::proxy::Proxy;
use test_servers::services::{kafka, postgres, pulsar, rabbitmq, rocketmq};

use crate::node::{self, Private};

/// Of each topic on Kafka and Pulsar.
pub(crate) const PARTITIONS: usize = 6;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Product {
    RabbitMq,
    Kafka,
    Pulsar,
    RocketMq,
    /// Only for the operations soak.
    PgQueue,
}

impl Product {
    pub(crate) const ALL: [Self; 4] = [Self::RabbitMq, Self::Kafka, Self::Pulsar, Self::RocketMq];

    /// Its name on a command line.
    pub(crate) const fn name(self) -> &'static str {
        match self {
            Self::RabbitMq => "rabbitmq",
            Self::Kafka => "kafka",
            Self::Pulsar => "pulsar",
            Self::RocketMq => "rocketmq",
            Self::PgQueue => "pgqueue",
        }
    }
}

pub(crate) enum Node {
    RabbitMq(Private<rabbitmq::Node>),
    Kafka(Private<kafka::Node>),
    Pulsar(Private<pulsar::Node>),
    RocketMq(Private<rocketmq::Node>),
    PgQueue(Private<postgres::Node>),
}

/// Calls a method that all nodes have, although they share no trait.
macro_rules! call {
    ($node:expr, $method:ident) => {
        match $node {
            Node::RabbitMq(node) => node.call(|node| node.$method()).await,
            Node::Kafka(node) => node.call(|node| node.$method()).await,
            Node::Pulsar(node) => node.call(|node| node.$method()).await,
            Node::RocketMq(node) => node.call(|node| node.$method()).await,
            Node::PgQueue(node) => panic!("no soak disrupts the broker at {}", node.url()),
        }
    };
}

pub(crate) struct PrivateBroker {
    pub(crate) node: Node,
    /// It bypasses the proxies.
    pub(crate) url: String,
    /// The same URL with the port of the first proxy.
    pub(crate) proxied_url: String,
    /// For the broker's protocol, and on Pulsar also for the REST API.
    pub(crate) proxies: Vec<Proxy>,
    was_down: AtomicBool,
}

impl PrivateBroker {
    /// `settings` are lines for the broker's configuration file.
    pub(crate) async fn start(product: Product, settings: &'static str) -> Self {
        // The URL, its port, and the proxy's own and upstream ports.
        let (url, port, (advertised, upstream), node) = match product {
            Product::RabbitMq => {
                let node = node::rabbitmq(settings).await;
                (node.amqp_url(), node.amqp_port(), (0, node.amqp_port()), Node::RabbitMq(node))
            }
            Product::Kafka => {
                let node = node::kafka(settings).await;
                let (url, listener) =
                    (format!("kafka://{}?partitions={PARTITIONS}", node.bootstrap()), node.proxied()[0]);
                let address: SocketAddr = node.bootstrap().parse().expect("an address");
                (url, address.port(), (listener.advertised, listener.port), Node::Kafka(node))
            }
            Product::Pulsar => {
                let node = node::pulsar(settings).await;
                let url = format!("{}&partitions={PARTITIONS}", node.url());
                let listener = node.proxied()[0];
                (url, node.port(), (listener.advertised, listener.port), Node::Pulsar(node))
            }
            Product::RocketMq => {
                let node = node::rocketmq(settings).await;
                (node.url(), node.port(), (0, node.port()), Node::RocketMq(node))
            }
            Product::PgQueue => {
                let node = node::postgres(settings).await;
                (node.url(), node.port(), (0, node.port()), Node::PgQueue(node))
            }
        };
        let proxy = Proxy::start_on(advertised, (Ipv4Addr::LOCALHOST, upstream).into()).expect("a free port");
        let proxied_url = url.replacen(&format!(":{port}"), &format!(":{}", proxy.addr().port()), 1);
        let mut proxies = vec![proxy];
        if let Node::Pulsar(node) = &node {
            let admin = node.admin_url().trim_start_matches("http://").parse().expect("an address");
            proxies.push(Proxy::start(admin).expect("a free port"));
        }
        Self { node, url, proxied_url, proxies, was_down: AtomicBool::new(false) }
    }

    pub(crate) async fn stop(&self) {
        self.was_down.store(true, Ordering::Release);
        call!(&self.node, stop);
    }

    pub(crate) async fn kill(&self) {
        self.was_down.store(true, Ordering::Release);
        call!(&self.node, kill);
    }

    pub(crate) async fn start_again(&self) {
        call!(&self.node, start_again);
    }

    /// Whether it was stopped or killed at least once.
    pub(crate) fn was_down(&self) -> bool {
        self.was_down.load(Ordering::Acquire)
    }
}

/// The assignor of Kafka's groups.
pub(crate) const fn assignor(seed: u64) -> &'static str {
    if seed.is_multiple_of(2) { "range" } else { "cooperative-sticky" }
}
