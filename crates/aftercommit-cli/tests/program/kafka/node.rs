//! A Kafka of this binary's own.

use std::sync::OnceLock;

use xtask::services::kafka::{Node, NodeOptions, Operator, Proxied, Security, User};

/// Who may log in to the listener that asks for it.
pub(super) const USER: User<'_> = User { name: "lab", password: "right" };

/// The node, started by the first test that asks. It ends with this process.
fn node() -> &'static Node {
    static NODE: OnceLock<Node> = OnceLock::new();
    NODE.get_or_init(|| {
        let options =
            NodeOptions { proxied: 2, secured: &[Security::Sasl], users: &[USER], ..NodeOptions::default() };
        Node::start(options)
            .unwrap_or_else(|error| panic!("no private Kafka node: {error}; `cargo xtask setup` installs it"))
    })
}

pub(super) fn place() -> String {
    node().bootstrap()
}

/// Without any setting.
pub(super) fn plain_url() -> String {
    format!("kafka://{}", place())
}

/// With sessions that keep a run's end from taking long, and in which no living member counts as dead on a busy machine.
pub(super) fn url() -> String {
    format!("kafka://{}?session_timeout=5000", place())
}

/// For runs whose figures nobody looks at: a member that lives may count as dead.
pub(super) const SHORT: &str = "session_timeout=1500";

pub(super) fn with_login(password: &str) -> String {
    let place = node().secured(Security::Sasl).unwrap();
    format!("kafka://{}:{password}@{place}?sasl=scram-sha-256&session_timeout=5000", USER.name)
}

/// A listener for a proxy, by number.
pub(super) fn proxied(number: usize) -> Proxied {
    node().proxied()[number]
}

/// Types what a person is told to type.
pub(super) fn typed(command: &str) -> Result<String, String> {
    let mut words = command.split(' ');
    let class = match words.next().unwrap() {
        "kafka-topics.sh" => "org.apache.kafka.tools.TopicCommand",
        "kafka-consumer-groups.sh" => "org.apache.kafka.tools.consumer.group.ConsumerGroupCommand",
        other => panic!("what is {other}?"),
    };
    let words: Vec<_> = words.collect();
    node().tool(class, &words).map_err(|error| error.to_string())
}

/// What Kafka has of a run of `lab` or `demo`, as somebody else sees it: topic, dead letters, group.
pub(super) fn left(topic: &str, run: &str) -> Vec<String> {
    let topic = format!("{topic}.{run}");
    let group = format!("{topic}.inventory-service");
    let dead = format!("{group}.dead");
    // Asked first: a broker that does not answer is not one that has nothing.
    let groups = operator().group(&group).unwrap().map(|_| group);
    let topics = [topic, dead].into_iter().filter(|topic| operator().ends(topic).is_ok());
    topics.chain(groups).collect()
}

/// Whether the broker still waits for a dead member of the group.
pub(super) fn has_members(group: &str) -> bool {
    operator().group(group).unwrap().is_some_and(|group| !group.members.is_empty())
}

/// One for all: it takes seconds to start.
fn operator() -> &'static Operator {
    static OPERATOR: OnceLock<Operator> = OnceLock::new();
    OPERATOR.get_or_init(|| node().operator().unwrap())
}
