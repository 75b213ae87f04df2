use std::time::{Duration, Instant};

use test_servers::services::kafka::{Node, NodeOptions};
use test_servers::until::until;

use super::{TIMEOUT, client, start_operator};
use crate::lifetime::{ChildTest, check_drop, check_freeze, is_running};

#[test]
fn messages_and_offsets_survive_stop_and_kill() {
    let node = Node::start(NodeOptions::default()).unwrap();
    let operator = start_operator(&node);
    operator.create_topic("kept", 1, &[]).unwrap();
    for (round, graceful) in [true, false].into_iter().enumerate() {
        client::send(&node.bootstrap(), "kept", 10);
        operator.commit("group", "kept", 0, 7).unwrap();
        let before = node.pid().unwrap();
        if graceful { node.stop() } else { node.kill() }.unwrap();
        assert!(node.pid().is_none() && !is_running(before));
        let start = Instant::now();
        let text = operator.ends("kept").unwrap_err().to_string();
        assert!(text.contains(&node.bootstrap()), "{text}");
        // A responsive broker that is still fenced would be given 20 s.
        assert!(start.elapsed() < Duration::from_secs(15), "a stopped broker should fail fast");
        node.start_again().unwrap();
        let lag = operator.lag("group", "kept").unwrap()[&0];
        let sent = (i64::try_from(round).unwrap() + 1) * 10;
        assert_eq!((lag.ends.end, lag.committed, lag.offsets()), (sent, Some(7), sent - 7));
    }
    let port = node.bootstrap().strip_prefix("127.0.0.1:").unwrap().parse().unwrap();
    check_drop(node, port);
}

#[test]
fn frozen_node_is_unresponsive_until_thawed() {
    let node = Node::start(NodeOptions::default()).unwrap();
    let operator = start_operator(&node);
    operator.create_topic("paused", 1, &[]).unwrap();
    let ends = || operator.ends("paused");
    check_freeze(&node, &node.bootstrap(), || ends().map(drop), || assert_eq!(ends().unwrap()[&0].end, 0));
}

#[test]
fn startup_error_names_the_invalid_setting() {
    let invalid = NodeOptions { extra_config: "log.cleaner.backoff.ms=never", ..NodeOptions::default() };
    let text = Node::start(invalid).unwrap_err().to_string();
    assert!(text.contains("log.cleaner.backoff.ms"), "{text}");
}

#[test]
fn killing_the_test_removes_node_operator_and_folder() {
    const NAME: &str = "kafka::lifetime::killing_the_test_removes_node_operator_and_folder";
    let mut child = ChildTest::spawn(NAME, || {
        let node = Node::start(NodeOptions::default()).unwrap();
        let operator = start_operator(&node);
        operator.create_topic("left", 1, &[]).unwrap();
        (node, operator)
    });
    let operator = operator_of(child.process.id()).expect("the operator process should exist");
    assert!(child.folder.join("server.properties").exists());
    child.kill(TIMEOUT);
    until("the operator to exit", || !is_running(operator));
}

/// The child of this process that runs the operator's program.
fn operator_of(parent: u32) -> Option<i32> {
    let all = std::fs::read_dir("/proc").unwrap();
    let pids = all.filter_map(|entry| entry.ok()?.file_name().to_str()?.parse::<i32>().ok());
    let read =
        |pid: i32, name: &str| std::fs::read_to_string(format!("/proc/{pid}/{name}")).unwrap_or_default();
    pids.into_iter().find(|&pid| {
        read(pid, "status").contains(&format!("PPid:\t{parent}\n"))
            && read(pid, "cmdline").contains("\0Operator\0")
    })
}
