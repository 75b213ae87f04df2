//! A Pulsar of this binary's own, which wants a token.

use std::sync::OnceLock;
use std::time::Duration;

use xtask::services::pulsar::{Node, NodeOptions, Operator};

/// Who the lab is to the node.
const SUBJECT: &str = "operator";

/// The node, started by the first test that asks. It ends with this process.
fn node() -> &'static Node {
    static NODE: OnceLock<Node> = OnceLock::new();
    NODE.get_or_init(|| {
        let options = NodeOptions { tokens: true, ..NodeOptions::default() };
        let node = Node::start(options).unwrap_or_else(|error| {
            panic!("no private Pulsar node: {error}; `cargo xtask setup` installs it")
        });
        // The first message after a start takes longer than a run of the lab waits for a receipt, on a busy machine.
        let operator = node.operator().with_deadline(Duration::from_secs(60));
        operator.create_topic("warm", None).unwrap();
        operator.publish("warm", &["warm"]).unwrap();
        operator.delete_topic("warm").unwrap();
        node
    })
}

pub(super) fn operator() -> Operator {
    node().operator()
}

pub(super) fn token() -> String {
    node().token(SUBJECT).unwrap()
}

/// Without a token.
pub(super) fn plain_url() -> String {
    node().url()
}

/// `127.0.0.1:PORT` of Pulsar's own protocol.
pub(super) fn place() -> String {
    format!("127.0.0.1:{}", node().port())
}

/// `127.0.0.1:PORT` of the REST API.
pub(super) fn admin() -> String {
    node().admin_url().trim_start_matches("http://").to_owned()
}

pub(super) fn token_of(subject: &str) -> String {
    node().token(subject).unwrap()
}

pub(super) fn with_token(url: &str, token: &str) -> String {
    format!("{url}&token={token}")
}

/// With all that a run needs.
pub(super) fn url() -> String {
    with_token(&plain_url(), &token())
}

/// What Pulsar has of a run of `lab` or `demo`, as somebody else sees it: topic and dead letters.
pub(super) fn left(topic: &str, run: &str) -> Vec<String> {
    let topic = format!("persistent://public/default/{topic}.{run}");
    let mut topics = operator().topics("public/default").unwrap();
    topics.iter_mut().for_each(|name| {
        if let Some(at) = name.find("-partition-") {
            name.truncate(at);
        }
    });
    topics.sort_unstable();
    topics.dedup();
    topics.retain(|name| name.starts_with(&topic));
    topics
}

/// Does what a person is told to type.
pub(super) fn typed(command: &str) {
    let words: Vec<_> = command.split(' ').collect();
    let topic = words.last().unwrap();
    match &words[..] {
        [
            "pulsar-admin",
            "--admin-url",
            _,
            "--auth-plugin",
            plugin,
            "--auth-params",
            "token:$TOKEN",
            rest @ ..,
        ] => {
            assert_eq!(*plugin, "org.apache.pulsar.client.impl.auth.AuthenticationToken");
            let partitioned = operator().partitions(topic).unwrap() > 0;
            let delete = if partitioned { "delete-partitioned-topic" } else { "delete" };
            assert_eq!(rest, ["topics", delete, "--force", topic]);
        }
        _ => panic!("what is {command}?"),
    }
    operator().delete_topic(topic).unwrap();
}
