//! A Kafka node private to this test binary.

use std::sync::OnceLock;

use test_servers::services::kafka::{Node, NodeOptions, Operator, Proxied, Security, User};

/// The user of the SASL listener.
pub(super) const USER: User<'_> = User { name: "lab", password: "right" };

/// Started on first use, and stopped when the process exits.
fn node() -> &'static Node {
    static NODE: OnceLock<Node> = OnceLock::new();
    NODE.get_or_init(|| {
        let options =
            NodeOptions { proxied: 2, secured: &[Security::Sasl], users: &[USER], ..NodeOptions::default() };
        Node::start(options)
            .unwrap_or_else(|error| panic!("no private Kafka node: {error}; `cargo xtask setup` installs it"))
    })
}

pub(crate) fn address() -> String {
    node().bootstrap()
}

/// Without any setting.
pub(super) fn plain_url() -> String {
    format!("kafka://{}", address())
}

/// The session timeout is short enough for a quick cleanup, and long enough for live members on a busy machine.
pub(super) fn url() -> String {
    format!("kafka://{}?session_timeout=5000", address())
}

/// For runs whose figures are not checked, because a live member may time out.
pub(super) const SHORT_SESSION: &str = "session_timeout=1500";

pub(super) fn with_login(password: &str) -> String {
    let address = node().secured(Security::Sasl).unwrap();
    format!("kafka://{}:{password}@{address}?sasl=scram-sha-256&session_timeout=5000", USER.name)
}

/// A listener for a proxy, by number.
pub(super) fn proxied(number: usize) -> Proxied {
    node().proxied()[number]
}

/// Runs a cleanup command that the program printed.
pub(super) fn run_printed(command: &str) -> Result<String, String> {
    let mut words = command.split(' ');
    let class = match words.next().unwrap() {
        "kafka-topics.sh" => "org.apache.kafka.tools.TopicCommand",
        "kafka-consumer-groups.sh" => "org.apache.kafka.tools.consumer.group.ConsumerGroupCommand",
        other => panic!("unexpected command {other}"),
    };
    let words: Vec<_> = words.collect();
    node().tool(class, &words).map_err(|error| error.to_string())
}

/// The run's topic, dead-letter topic and group, where they exist.
pub(super) fn resources(topic: &str, run: &str) -> Vec<String> {
    let topic = format!("{topic}.{run}");
    let group = format!("{topic}.inventory-service");
    let dead = format!("{group}.dead");
    // Query the group first: it fails on an unresponsive broker, which would otherwise look empty.
    let groups = operator().group(&group).unwrap().map(|_| group);
    let topics = [topic, dead].into_iter().filter(|topic| operator().ends(topic).is_ok());
    topics.chain(groups).collect()
}

/// Whether the broker still waits for a dead member of the group.
pub(super) fn has_members(group: &str) -> bool {
    operator().group(group).unwrap().is_some_and(|group| !group.members.is_empty())
}

/// Shared, because it takes seconds to start.
fn operator() -> &'static Operator {
    static OPERATOR: OnceLock<Operator> = OnceLock::new();
    OPERATOR.get_or_init(|| node().operator().unwrap())
}
