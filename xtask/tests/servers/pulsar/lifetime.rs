use std::time::{Duration, Instant};

use serde_json::json;
use xtask::services::pulsar::{Node, NodeOptions, Operator, Start};

use super::client::Client;
use super::{PATIENCE, until};
use crate::lifetime::{ChildTest, check_drop, check_freeze, runs};

#[test]
fn a_node_keeps_messages_over_stop_and_kill_and_acknowledgements_over_a_stop() {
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
        client.subscribe("kept", "s", "taker", 3);
        // One at a time, because only the first mark-delete in ten seconds is persisted immediately.
        for _ in 0..3 {
            let id = client.message();
            client.ack("kept", &id);
        }
        let left = published - if graceful { 3 } else { 6 };
        until("acknowledgements to count", || backlog(&operator) == left);
        let before = node.pid().unwrap();
        if graceful { node.stop() } else { node.kill() }.unwrap();
        assert!(node.pid().is_none() && !runs(before));
        let (start, patient) = (Instant::now(), node.operator().with_deadline(PATIENCE * 5));
        let text = patient.backlog("kept", "s").unwrap_err().to_string();
        assert!(text.contains(&node.admin_url()), "{text}");
        assert!(start.elapsed() < PATIENCE, "a stopped broker should fail fast");
        node.start_again().unwrap();
        let after = backlog(&operator);
        assert!(after == left || (!graceful && after > left && after <= published), "{after}, not {left}");
    }
    let port = node.port();
    check_drop(node, port);
}

#[test]
fn a_ready_node_has_initialised_its_default_namespace() {
    let node = Node::start(NodeOptions::default()).unwrap();
    let topics =
        || node.operator().get("admin/v2/persistent/public/default?includeSystemTopic=true").unwrap();
    let only_the_system_topic = json!(["persistent://public/default/__change_events"]);
    assert_eq!(topics(), only_the_system_topic);

    // What an interrupted start leaves behind.
    node.operator().create_topic("warm-up", None).unwrap();
    node.operator().create_subscription("warm-up", "warm-up", Start::Earliest).unwrap();
    node.start_again().unwrap();
    assert_eq!(topics(), only_the_system_topic);
}

#[test]
fn a_frozen_node_answers_nobody_and_goes_on() {
    let node = Node::start(NodeOptions::default()).unwrap();
    let operator = Operator::at(&node.admin_url(), None).with_deadline(Duration::from_secs(2));
    let topics = |operator: Operator| operator.topics("public/default").map(drop);
    check_freeze(&node, &node.admin_url(), || topics(operator), || topics(node.operator()).unwrap());
}

#[test]
fn a_node_that_cannot_start_says_why() {
    let wrong =
        NodeOptions { extra_config: "retentionCheckIntervalInSeconds=never", ..NodeOptions::default() };
    let text = Node::start(wrong).unwrap_err().to_string();
    assert!(text.contains("retentionCheckIntervalInSeconds"), "{text}");
}

#[test]
fn a_killed_test_leaves_no_process_and_no_folder() {
    const NAME: &str = "pulsar::lifetime::a_killed_test_leaves_no_process_and_no_folder";
    let mut child = ChildTest::spawn(NAME, || (Node::start(NodeOptions::default()).unwrap(), ()));
    assert!(child.folder.join("standalone.conf").exists());
    child.kill(PATIENCE);
}
