//! Pulsar and PostgreSQL.

mod hints;
mod node;

use aftercommit_conformance::proxy::Proxy;

use crate::dead_letters::{Fixture, scenario};
use crate::frozen::proxy_to;
use crate::suite::{Broker, suite};

struct Pulsar;

suite!(Pulsar);

impl Broker for Pulsar {
    const NAME: &str = "pulsar";
    const CONCURRENT: bool = false;

    fn url() -> String {
        node::url()
    }

    fn secret() -> Option<String> {
        Some(node::token())
    }

    /// Proxies only the REST API.
    fn proxy(_: usize) -> (Proxy, String) {
        let proxy = proxy_to(&node::admin(), 0);
        let url = format!("pulsar://{}?admin=http://127.0.0.1:{}", node::address(), proxy.addr().port());
        (proxy, node::with_token(&url, &node::token()))
    }

    fn resources(topic: &str, run: &str) -> Vec<String> {
        node::resources(topic, run)
    }

    fn clean_up(commands: &[&str], _: &str) {
        commands.iter().copied().for_each(node::run_printed);
    }

    fn check_versions(client: &str, broker: &str) {
        assert!(client.starts_with("pulsar 6."), "{client}");
        assert!(broker.starts_with("pulsar 4."), "{broker}");
    }
}

#[test]
fn replay_reaches_only_the_original_consumer() {
    scenario(&Fixture::new(&node::url()));
}

#[cfg(feature = "pulsar-oauth")]
#[test]
fn lab_authenticates_with_oauth() {
    let issuer = test_servers::services::pulsar::start_issuer(|| Some(node::token())).unwrap();
    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&file, r#"{"client_id": "lab", "client_secret": "hunter2"}"#).unwrap();
    let (url, path) = (node::plain_url(), file.path().display());
    let url = format!(
        "{url}&accept_plaintext_credentials=true&oauth2_issuer={issuer}&oauth2_credentials={path}&oauth2_audience=orders"
    );
    let output = crate::run::Home::new().run(&["demo", "--json", "--broker", &url]).expect(0);
    crate::demo::check(&output, 1);
    assert!(!output.all().contains("hunter2") && !output.all().contains(&node::token()));
}

#[test]
fn ten_thousand_orders_leave_the_stock_exact() {
    let database = crate::database::Database::new();
    crate::stock::stays_exact(&node::url(), &database.url(), 10_000);
}
