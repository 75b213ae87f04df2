//! Kafka and PostgreSQL.

mod hints;
pub(crate) mod node;

use aftercommit_conformance::proxy::Proxy;

use crate::dead_letters::{Fixture, scenario};
use crate::frozen::proxy_to;
use crate::service::eventually_within;
use crate::suite::{Broker, suite};

struct Kafka;

suite!(Kafka);

impl Broker for Kafka {
    const NAME: &str = "kafka";
    /// Each run waits for a dead member's session to expire. At most three overlap, or live members would time out too.
    const CONCURRENT: bool = true;

    fn url() -> String {
        node::url()
    }

    fn default_url() -> String {
        node::plain_url()
    }

    fn interrupted_url() -> String {
        format!("{}?{}", node::plain_url(), node::SHORT_SESSION)
    }

    fn proxy(number: usize) -> (Proxy, String) {
        let listener = node::proxied(number);
        let proxy = proxy_to(&format!("127.0.0.1:{}", listener.port), listener.advertised);
        (proxy, format!("kafka://127.0.0.1:{}?{}", listener.advertised, node::SHORT_SESSION))
    }

    fn resources(topic: &str, run: &str) -> Vec<String> {
        node::resources(topic, run)
    }

    fn clean_up(commands: &[&str], run: &str) {
        let group = format!("orders.demo.{run}.inventory-service");
        assert!(
            eventually_within(60, || !node::has_members(&group)),
            "the dead member's session has not expired"
        );
        // Bypass the proxy: if thawed, it would forward the run's earlier requests.
        let proxy = format!("127.0.0.1:{}", node::proxied(0).advertised);
        for command in commands {
            node::run_printed(&command.replacen(&proxy, &node::address(), 1)).unwrap();
        }
        let left = || node::resources("orders.demo", run);
        assert!(eventually_within(60, || left().is_empty()), "not removed: {:?}", left());
    }

    fn check_versions(client: &str, broker: &str) {
        assert!(client.starts_with("rdkafka 0.") && client.contains(" with librdkafka 2."), "{client}");
        assert!(broker.starts_with("kafka of an unknown version"), "{broker}");
        let level = broker.split("metadata.version ").nth(1).unwrap().split(' ').next().unwrap();
        assert!(level.parse::<u16>().unwrap() > 20, "{broker}");
    }
}

/// With one partition, skipped dead letters block the offset and must be moved.
#[test]
fn replay_reaches_only_the_original_consumer() {
    scenario(&Fixture::new(&format!("{}&partitions=1", node::url())));
}

#[test]
fn ten_thousand_orders_leave_the_stock_exact() {
    let database = crate::database::Database::new();
    crate::stock::stays_exact(&node::url(), &database.url(), 10_000);
}
