//! Publishes through an independent Python client.

use std::time::Duration;

use tokio::io::{AsyncBufReadExt, AsyncWriteExt, BufReader};
use tokio::process::{Child, ChildStdin};
use tokio::sync::Mutex;
use tokio::task::JoinHandle;
use tokio::time::timeout;

use crate::foreign::command;

/// A program from `foreign/` that reads one message per line and reports each delivery. Dropping it kills it.
pub(super) struct Producer {
    running: Mutex<Option<Running>>,
    /// The flush timeout, which allows for a broker restart.
    flush_timeout: Duration,
}

struct Running {
    child: Child,
    lines: ChildStdin,
    reports: JoinHandle<()>,
}

impl Producer {
    pub(super) fn start(
        program: &str,
        args: [&str; 2],
        flush_timeout: Duration,
        mut report: impl FnMut(&str) + Send + 'static,
    ) -> Self {
        let mut child = command(program, &args).spawn().expect("a Python program");
        let (lines, out) = (child.stdin.take().expect("piped"), child.stdout.take().expect("piped"));
        let reports = tokio::spawn(async move {
            let mut lines = BufReader::new(out).lines();
            while let Some(line) = lines.next_line().await.expect("UTF-8") {
                report(&line);
            }
        });
        Self { running: Mutex::new(Some(Running { child, lines, reports })), flush_timeout }
    }

    /// Sends `ID <tab> KEY <tab> VALUE` lines.
    pub(super) async fn send(&self, lines: &str) {
        let mut running = self.running.lock().await;
        let running = running.as_mut().expect("not flushed yet");
        running.lines.write_all(lines.as_bytes()).await.expect("a running producer");
    }

    /// Waits for all delivery reports. Nothing can be sent afterwards.
    pub(super) async fn flush(&self) {
        let Running { mut child, lines, reports } = self.running.lock().await.take().expect("flushed once");
        drop(lines);
        let ended = timeout(self.flush_timeout, child.wait()).await.expect("the producer exits");
        let status = ended.expect("a child");
        assert!(status.success(), "the foreign producer: {status}");
        reports.await.expect("valid reports");
    }
}
