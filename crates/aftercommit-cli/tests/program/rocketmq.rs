//! RocketMQ and PostgreSQL, on the shared server with its default settings.

use aftercommit_conformance::proxy::Proxy;
use test_servers::services::rocketmq::{operator, url};

use crate::dead_letters::{Fixture, scenario};
use crate::frozen::proxy_to;
use crate::run::Home;
use crate::suite::{Broker, suite};

struct RocketMq;

suite!(RocketMq);

impl Broker for RocketMq {
    const NAME: &str = "rocketmq";
    const CONCURRENT: bool = true;
    const TOOL: &str = "mqadmin";
    /// The retry and dead-letter groups have the names of their topics.
    const RESOURCES: usize = 4;
    const REDELIVERED: [&str; 2] = ["false", "true"];

    fn url() -> String {
        url().unwrap()
    }

    /// Proxies only the name server.
    fn proxy(_: usize) -> (Proxy, String) {
        let url = Self::url();
        let (start, name_server) = url.split_once("nameserver=").unwrap();
        let proxy = proxy_to(name_server, 0);
        let url = format!("{start}nameserver=127.0.0.1:{}", proxy.addr().port());
        (proxy, url)
    }

    fn resources(topic: &str, run: &str) -> Vec<String> {
        let prefix = format!("{topic}.{run}").replace('.', "--");
        let mut names = operator().unwrap().names().unwrap();
        names.retain(|name| name.contains(&prefix));
        names.sort_unstable();
        names.dedup();
        names
    }

    /// The frozen name server is replaced by the operator's own.
    fn clean_up(commands: &[&str], _: &str) {
        for command in commands {
            let words: Vec<_> = command.split(' ').collect();
            let ["mqadmin", name, "-n", _, arguments @ ..] = &words[..] else {
                panic!("unexpected command {command}")
            };
            operator().unwrap().mqadmin(&format!("{name} {}", arguments.join(" "))).unwrap();
        }
    }

    fn check_versions(client: &str, broker: &str) {
        assert!(client.starts_with("tonic 0."), "{client}");
        assert!(broker.starts_with("rocketmq 5."), "{broker}");
    }
}

#[test]
fn replay_reaches_only_the_original_consumer() {
    scenario(&Fixture::new(&RocketMq::url()));
}

#[test]
fn missing_name_server_error_names_the_url_setting() {
    Home::new()
        .run(&["demo", "--broker", "rocketmq://127.0.0.1:1"])
        .expect_stderr(2, "add nameserver=HOST:9876");
}

#[test]
fn ten_thousand_orders_leave_the_stock_exact() {
    // Private, because the config file fixes the names of the topics.
    let node = test_servers::services::rocketmq::Node::start(Default::default()).unwrap();
    let database = crate::database::Database::new();
    crate::stock::stays_exact(&node.url(), &database.url(), 10_000);
}
