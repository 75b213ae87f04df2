//! The parent's handle of the consumer process.

use std::path::Path;
use std::process::Stdio;
use std::time::Duration;

use tokio::io::{AsyncBufReadExt as _, AsyncWriteExt as _, BufReader, Lines};
use tokio::process::{Child, ChildStdin, ChildStdout, Command};
use tokio::time::{Instant, sleep, timeout};

use super::consumer::Status;
use crate::until::TIMEOUT;

/// Each status request costs the consumer CPU time.
const EVERY: Duration = Duration::from_millis(200);

pub(super) struct Process {
    child: Child,
    requests: ChildStdin,
    responses: Lines<BufReader<ChildStdout>>,
}

impl Process {
    pub(super) fn start(program: &Path, args: [&str; 4]) -> Self {
        let mut child = Command::new(program)
            .arg("outage-consumer")
            .args(args)
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .kill_on_drop(true)
            .spawn()
            .expect("the consumer's program");
        let (requests, responses) = child.stdin.take().zip(child.stdout.take()).expect("pipes");
        Self { child, requests, responses: BufReader::new(responses).lines() }
    }

    /// Waits briefly and requests the status. Asserts that the consumer is alive and that no message has failed.
    pub(super) async fn status(&mut self) -> Status {
        sleep(EVERY).await;
        self.requests.write_all(b"\n").await.expect("a running consumer");
        let response = timeout(TIMEOUT, self.responses.next_line()).await.expect("a response");
        let response = response.expect("a pipe").expect("a running consumer");
        let status: Status = serde_json::from_str(&response).expect("a status");
        assert!(status.alive, "the consumer is not alive: {status:?}");
        assert!(status.failed == 0, "messages failed: {status:?}");
        status
    }

    pub(super) async fn until(&mut self, what: &str, is_met: impl Fn(&Status) -> bool) -> Status {
        let end = Instant::now() + TIMEOUT;
        loop {
            let status = self.status().await;
            if is_met(&status) {
                return status;
            }
            assert!(Instant::now() < end, "{what}: not within {TIMEOUT:?}: {status:?}");
        }
    }

    /// Closes its input and asserts that it exits successfully.
    pub(super) async fn stop(self) {
        let Self { mut child, requests, responses } = self;
        drop(requests);
        let status = timeout(TIMEOUT, child.wait()).await.expect("an exit").expect("a child process");
        assert!(status.success(), "{status}");
        drop(responses);
    }
}
