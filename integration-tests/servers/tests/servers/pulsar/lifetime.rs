use std::time::{Duration, Instant};

use serde_json::json;
use test_servers::services::pulsar::{Node, NodeOptions, Operator, Start};
use test_servers::until::until;

use super::TIMEOUT;
use super::client::Client;
use crate::lifetime::{ChildTest, check_drop, check_freeze, is_running};

#[test]
fn messages_survive_stop_and_kill_and_acks_survive_stop() {
    let node = Node::start(NodeOptions::default()).unwrap();
    let operator = node.operator();
    operator.create_topic("kept", None).unwrap();
    operator.create_subscription("kept", "s", Start::Earliest).unwrap();
    let backlog = |operator: &Operator| operator.backlog("kept", "s").unwrap().entries;
    let mut published = 0;
    for graceful in [true, false] {
        operator.publish("kept", &["m"; 10]).unwrap();
        published += 10;
        let mut client = Client::connect(node.port());
        client.subscribe("kept", "s", "consumer", 3);
        // One at a time, because only the first mark-delete in ten seconds is persisted immediately.
        for _ in 0..3 {
            let id = client.message();
            client.ack("kept", &id);
        }
        let remaining = published - if graceful { 3 } else { 6 };
        until("the acknowledgements to reduce the backlog", || backlog(&operator) == remaining);
        let before = node.pid().unwrap();
        if graceful { node.stop() } else { node.kill() }.unwrap();
        assert!(node.pid().is_none() && !is_running(before));
        let (start, long_deadline) = (Instant::now(), node.operator().with_deadline(TIMEOUT * 5));
        let text = long_deadline.backlog("kept", "s").unwrap_err().to_string();
        assert!(text.contains(&node.admin_url()), "{text}");
        assert!(start.elapsed() < TIMEOUT, "a stopped broker should fail fast");
        node.start_again().unwrap();
        let after = backlog(&operator);
        assert!(
            after == remaining || (!graceful && after > remaining && after <= published),
            "the backlog is {after}, expected {remaining}"
        );
    }
    let port = node.port();
    check_drop(node, port);
}

#[test]
fn startup_initialises_the_default_namespace() {
    let node = Node::start(NodeOptions::default()).unwrap();
    let topics =
        || node.operator().get("admin/v2/persistent/public/default?includeSystemTopic=true").unwrap();
    let system_topics = json!(["persistent://public/default/__change_events"]);
    assert_eq!(topics(), system_topics);

    // An interrupted start leaves this topic behind.
    node.operator().create_topic("warm-up", None).unwrap();
    node.operator().create_subscription("warm-up", "warm-up", Start::Earliest).unwrap();
    node.start_again().unwrap();
    assert_eq!(topics(), system_topics);
}

#[test]
fn frozen_node_is_unresponsive_until_thawed() {
    let node = Node::start(NodeOptions::default()).unwrap();
    let operator = Operator::at(&node.admin_url(), None).with_deadline(Duration::from_secs(2));
    let topics = |operator: Operator| operator.topics("public/default").map(drop);
    check_freeze(&node, &node.admin_url(), || topics(operator), || topics(node.operator()).unwrap());
}

#[test]
fn startup_error_names_the_invalid_setting() {
    let invalid =
        NodeOptions { extra_config: "retentionCheckIntervalInSeconds=never", ..NodeOptions::default() };
    let text = Node::start(invalid).unwrap_err().to_string();
    assert!(text.contains("retentionCheckIntervalInSeconds"), "{text}");
}

#[test]
fn killing_the_test_removes_node_and_folder() {
    const NAME: &str = "pulsar::lifetime::killing_the_test_removes_node_and_folder";
    let mut child = ChildTest::spawn(NAME, || (Node::start(NodeOptions::default()).unwrap(), ()));
    assert!(child.folder.join("standalone.conf").exists());
    child.kill(TIMEOUT);
}
