//! Private PostgreSQL and RabbitMQ nodes. They must be installed (`cargo xtask setup`), but need not run.

use std::net::TcpStream;
use std::time::Duration;

use test_servers::services::{postgres, rabbitmq};

use crate::lifetime::{ChildTest, is_running};

#[test]
fn postgres_committed_rows_survive_restart_and_kill() {
    let node = postgres::Node::start(postgres::NodeOptions { extra_config: "work_mem = 5MB" }).unwrap();
    assert_eq!(node.sql("SHOW work_mem").unwrap().trim(), "5MB");
    assert_eq!(node.sql("SHOW synchronous_commit").unwrap().trim(), "on");
    node.sql("CREATE TABLE t AS SELECT 7 AS n").unwrap();
    for mode in [postgres::Shutdown::Fast, postgres::Shutdown::Immediate] {
        node.restart(mode).unwrap();
        assert_eq!(node.sql("SELECT n FROM t").unwrap().trim(), "7");
    }
    let killed = node.pid().unwrap();
    node.kill().unwrap();
    assert_eq!(node.pid(), None);
    node.sql("SELECT 1").unwrap_err();
    node.start_again().unwrap();
    assert_ne!(node.pid().unwrap(), killed);
    assert_eq!(node.sql("SELECT n FROM t").unwrap().trim(), "7");
    let last = node.pid().unwrap();
    drop(node);
    assert!(!is_running(last));
}

#[test]
fn postgres_startup_error_names_the_unknown_setting() {
    let invalid = postgres::NodeOptions { extra_config: "no_such_setting = 1" };
    let text = postgres::Node::start(invalid).unwrap_err().to_string();
    assert!(text.contains("no_such_setting"), "{text}");
}

#[test]
fn rabbitmq_startup_error_names_the_unknown_setting() {
    let invalid = rabbitmq::NodeOptions { extra_config: "no_such_setting = 1" };
    let text = rabbitmq::Node::start(invalid).unwrap_err().to_string();
    assert!(text.contains("no_such_setting"), "{text}");
}

#[test]
fn rabbitmq_queues_survive_stop_and_kill_and_drop_stops_epmd() {
    let node =
        rabbitmq::Node::start(rabbitmq::NodeOptions { extra_config: "consumer_timeout = 60000" }).unwrap();
    let timeout = "application:get_env(rabbit, consumer_timeout).";
    assert!(node.ctl(&["eval", timeout]).unwrap().contains("60000"));
    let declare = "rabbit_amqqueue:declare(rabbit_misc:r(<<\"/\">>, queue, <<\"kept\">>), true, false, [], none, <<>>), ok.";
    node.ctl(&["eval", declare]).unwrap();
    for graceful in [true, false] {
        let before = node.pid().unwrap();
        if graceful {
            node.stop().unwrap()
        } else {
            node.kill().unwrap()
        }
        assert!(!is_running(before));
        node.start_again().unwrap();
        assert!(node.ctl(&["list_queues", "name"]).unwrap().contains("kept"));
    }
    let epmd = node.ctl(&["eval", "list_to_integer(os:getenv(\"ERL_EPMD_PORT\"))."]).unwrap();
    let epmd: u16 = epmd.trim().parse().unwrap();
    TcpStream::connect(("127.0.0.1", epmd)).unwrap();
    let last = node.pid().unwrap();
    drop(node);
    assert!(!is_running(last));
    TcpStream::connect(("127.0.0.1", epmd)).unwrap_err();
}

#[test]
fn killing_the_test_removes_server_and_folder() {
    const NAME: &str = "private_nodes::killing_the_test_removes_server_and_folder";
    let start = || (postgres::Node::start(postgres::NodeOptions::default()).unwrap(), ());
    let mut child = ChildTest::spawn(NAME, start);
    // The postmaster's working directory is its data directory, inside the node's folder.
    assert!(child.folder.ends_with("data") && child.folder.exists());
    child.folder.pop();
    child.kill(Duration::from_secs(120));
}
