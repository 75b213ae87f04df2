//! Life cycle checks for any kind of private node.

use std::io::{BufRead, BufReader};
use std::net::TcpListener;
use std::path::PathBuf;
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use test_servers::services::{PrivateNode, Server};
use test_servers::until::holds_within;

const CHILD: &str = "XTASK_TEST_TO_BE_KILLED";

/// Whether the process exists and is not a zombie.
pub(crate) fn is_running(pid: i32) -> bool {
    std::fs::read_to_string(format!("/proc/{pid}/stat")).is_ok_and(|stat| !stat.contains(") Z "))
}

pub(crate) fn check_drop(node: PrivateNode<impl Server>, port: u16) {
    let pid = node.pid().unwrap();
    drop(node);
    assert!(!is_running(pid));
    TcpListener::bind(("127.0.0.1", port)).unwrap();
}

/// While the node is frozen, `request` must fail with an error that names `address`. Afterwards `resumed` must pass.
pub(crate) fn check_freeze(
    node: &PrivateNode<impl Server>,
    address: &str,
    request: impl FnOnce() -> test_servers::Result<()>,
    resumed: impl FnOnce(),
) {
    node.freeze().unwrap();
    let text = request().unwrap_err().to_string();
    assert!(text.contains(address), "{text}");
    node.thaw().unwrap();
    resumed();
    node.freeze().unwrap();
    let pid = node.pid().unwrap();
    node.kill().unwrap();
    assert!(!is_running(pid));
    node.freeze().unwrap_err();
}

/// A test that runs again in a child process and holds a node there.
pub(crate) struct ChildTest {
    pub(crate) process: Child,
    node: i32,
    /// The node's working directory.
    pub(crate) folder: PathBuf,
}

impl ChildTest {
    /// Runs the test `name` in a child process. There this function calls `start` instead, and never returns.
    pub(crate) fn spawn<S: Server, T>(name: &str, start: impl FnOnce() -> (PrivateNode<S>, T)) -> Self {
        if std::env::var_os(CHILD).is_some() {
            let (node, _kept_alive) = start();
            println!("\nnode {}", node.pid().unwrap());
            loop {
                std::thread::park();
            }
        }
        let mut command = Command::new(std::env::current_exe().unwrap());
        command.args(["--exact", name, "--nocapture"]).env(CHILD, "1").stdout(Stdio::piped());
        let mut process = command.spawn().unwrap();
        let mut lines = BufReader::new(process.stdout.take().unwrap()).lines();
        let node = lines.find_map(|line| line.unwrap().strip_prefix("node ")?.parse().ok()).unwrap();
        assert!(is_running(node));
        Self { process, node, folder: std::fs::read_link(format!("/proc/{node}/cwd")).unwrap() }
    }

    /// Kills the test, and waits until its node has exited and the node's `folder` is removed.
    pub(crate) fn kill(&mut self, limit: Duration) {
        self.process.kill().unwrap();
        self.process.wait().unwrap();
        let what = format!("the removal of node {} and {}", self.node, self.folder.display());
        let is_gone = || !is_running(self.node) && !self.folder.exists();
        assert!(holds_within(limit, is_gone), "timed out after {limit:?} waiting for {what}");
    }
}
