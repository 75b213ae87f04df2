//! A Pulsar node private to this test binary, with token authentication.

use std::sync::OnceLock;
use std::time::Duration;

use test_servers::services::pulsar::{Node, NodeOptions, Operator};

/// The role that the lab authenticates as.
const SUBJECT: &str = "operator";

/// Started on first use, and stopped when the process exits.
fn node() -> &'static Node {
    static NODE: OnceLock<Node> = OnceLock::new();
    NODE.get_or_init(|| {
        let options = NodeOptions { tokens: true, ..NodeOptions::default() };
        let node = Node::start(options).unwrap_or_else(|error| {
            panic!("no private Pulsar node: {error}; `cargo xtask setup` installs it")
        });
        // Warm up: on a busy machine, the first publish takes longer than the lab waits for a receipt.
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
pub(super) fn address() -> String {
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
    format!("{url}&accept_plaintext_credentials=true&token={token}")
}

/// With the token.
pub(super) fn url() -> String {
    with_token(&plain_url(), &token())
}

/// The run's topics that exist.
pub(super) fn resources(topic: &str, run: &str) -> Vec<String> {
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

/// Checks a cleanup command that the program printed, and performs its equivalent.
pub(super) fn run_printed(command: &str) {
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
        _ => panic!("unexpected command {command}"),
    }
    operator().delete_topic(topic).unwrap();
}
