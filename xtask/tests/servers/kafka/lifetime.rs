use std::io::{BufRead, BufReader};
use std::net::TcpListener;
use std::path::Path;
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

use xtask::services::kafka::{Node, NodeOptions};

use super::{client, patient_operator, runs, until};

fn port_of(node: &Node) -> u16 {
    node.bootstrap().strip_prefix("127.0.0.1:").unwrap().parse().unwrap()
}

#[test]
fn a_node_keeps_messages_and_offsets_over_stop_and_kill() {
    let node = Node::start(NodeOptions::default()).unwrap();
    let operator = patient_operator(&node);
    operator.create_topic("kept", 1, &[]).unwrap();
    for (round, graceful) in [true, false].into_iter().enumerate() {
        client::send(&node.bootstrap(), "kept", 10);
        operator.commit("group", "kept", 0, 7).unwrap();
        let before = node.pid().unwrap();
        if graceful { node.stop() } else { node.kill() }.unwrap();
        assert!(node.pid().is_none() && !runs(before));
        let start = Instant::now();
        let text = operator.ends("kept").unwrap_err().to_string();
        assert!(text.contains(&node.bootstrap()), "{text}");
        // One that does not know itself yet is given 20 s.
        assert!(start.elapsed() < Duration::from_secs(15), "a broker that is down is told at once");
        node.start_again().unwrap();
        let lag = operator.lag("group", "kept").unwrap()[&0];
        let sent = (i64::try_from(round).unwrap() + 1) * 10;
        assert_eq!((lag.ends.end, lag.committed, lag.offsets()), (sent, Some(7), sent - 7));
    }
    let (last, port) = (node.pid().unwrap(), port_of(&node));
    drop(node);
    assert!(!runs(last));
    TcpListener::bind(("127.0.0.1", port)).unwrap();
}

#[test]
fn a_paused_node_answers_nobody_and_goes_on() {
    let node = Node::start(NodeOptions::default()).unwrap();
    let operator = patient_operator(&node);
    operator.create_topic("paused", 1, &[]).unwrap();
    node.pause().unwrap();
    let text = operator.ends("paused").unwrap_err().to_string();
    assert!(text.contains(&node.bootstrap()), "{text}");
    node.go_on().unwrap();
    assert_eq!(operator.ends("paused").unwrap()[&0].end, 0);
    node.pause().unwrap();
    let last = node.pid().unwrap();
    node.kill().unwrap();
    assert!(!runs(last));
    node.pause().unwrap_err();
}

#[test]
fn a_node_that_cannot_start_says_why() {
    let wrong = NodeOptions { extra_config: "log.cleaner.backoff.ms=never", ..NodeOptions::default() };
    let text = Node::start(wrong).unwrap_err().to_string();
    assert!(text.contains("log.cleaner.backoff.ms"), "{text}");
}

/// Runs itself as a second process, which is killed while it has a node and an operator.
#[test]
fn a_killed_test_leaves_no_process_and_no_folder() {
    const NAME: &str = "kafka::lifetime::a_killed_test_leaves_no_process_and_no_folder";
    if std::env::var_os("XTASK_TEST_TO_BE_KILLED").is_some() {
        let node = Node::start(NodeOptions::default()).unwrap();
        let operator = patient_operator(&node);
        operator.create_topic("left", 1, &[]).unwrap();
        println!("\nnode {}", node.pid().unwrap());
        loop {
            std::thread::park();
        }
    }
    let mut child = Command::new(std::env::current_exe().unwrap())
        .args(["--exact", NAME, "--nocapture"])
        .env("XTASK_TEST_TO_BE_KILLED", "1")
        .stdout(Stdio::piped())
        .spawn()
        .unwrap();
    let lines = BufReader::new(child.stdout.take().unwrap()).lines();
    let line = lines.map(Result::unwrap).find(|line| line.starts_with("node ")).unwrap();
    let node: i32 = line.strip_prefix("node ").unwrap().parse().unwrap();
    let folder = std::fs::read_link(format!("/proc/{node}/cwd")).unwrap();
    let operator = operator_of(child.id()).expect("the process of the operator");
    assert!(runs(node) && Path::new(&folder).join("server.properties").exists());
    child.kill().unwrap();
    child.wait().unwrap();
    let gone = || !runs(node) && !runs(operator) && !folder.exists();
    until(&format!("{node}, {operator} and {} to go", folder.display()), gone);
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
