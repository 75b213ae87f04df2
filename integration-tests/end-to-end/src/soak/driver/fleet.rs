//! Starts, kills, freezes and restarts the child processes.

use std::fs::File;
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::process::{ExitStatus, Stdio};
use std::sync::Arc;
use std::time::Duration;

use rustix::process::{Pid, Signal, kill_process};
use tokio::io::{AsyncBufReadExt as _, AsyncWriteExt as _, BufReader};
use tokio::process::{Child, Command};
use tokio::sync::{Mutex, OwnedMutexGuard};
use tokio::time::timeout;

use crate::cpu::cpu_time;
use crate::until::TIMEOUT;

/// The timeout of a graceful shutdown, even while servers are down.
const SHUTDOWN_TIMEOUT: Duration = Duration::from_secs(60);

pub(crate) struct Fleet {
    slots: std::sync::Mutex<Vec<Arc<Mutex<Slot>>>>,
    logs: PathBuf,
}

struct Slot {
    name: String,
    command: Command,
    log: PathBuf,
    /// `None` while it is stopped.
    child: Option<Child>,
}

impl Fleet {
    pub(crate) fn new() -> Self {
        Self {
            slots: std::sync::Mutex::default(),
            logs: tempfile::tempdir().expect("a folder for logs").keep(),
        }
    }

    /// Starts this program with these arguments. The process gets the next number.
    pub(crate) fn add(&self, name: String, args: &[&str]) {
        let log = self.logs.join(format!("{name}.log"));
        // Unlike the program's path, this stays valid if the program is rebuilt during a soak.
        let mut command = Command::new("/proc/self/exe");
        command.arg0("soak").args(args).stdin(Stdio::piped()).stdout(Stdio::piped()).kill_on_drop(true);
        command.stderr(File::options().create(true).append(true).open(&log).expect("a log"));
        // When the soak's shell exits, a frozen process in its group would get SIGHUP.
        command.process_group(0);
        let mut slot = Slot { name, command, log, child: None };
        slot.start();
        self.slots.lock().expect("no panic").push(Arc::new(Mutex::new(slot)));
    }

    fn slots(&self) -> Vec<Arc<Mutex<Slot>>> {
        self.slots.lock().expect("no panic").clone()
    }

    async fn slot(&self, number: usize) -> OwnedMutexGuard<Slot> {
        self.slots().remove(number).lock_owned().await
    }

    pub(crate) fn len(&self) -> usize {
        self.slots().len()
    }

    /// Sends a process an empty line, and returns the line that it responds with.
    pub(crate) async fn request(&self, number: usize) -> String {
        let (mut slot, mut line) = (self.slot(number).await, String::new());
        slot.check_running();
        let child = slot.child.as_mut().expect("a running process");
        child.stdin.as_mut().expect("piped").write_all(b"\n").await.expect("a running process");
        let mut output = BufReader::new(child.stdout.as_mut().expect("piped"));
        let read = timeout(TIMEOUT, output.read_line(&mut line)).await;
        assert!(matches!(read, Ok(Ok(1..))), "{} did not respond: {read:?}\n{}", slot.name, slot.tail());
        line
    }

    /// Kills a process and starts its successor.
    pub(crate) async fn kill(&self, number: usize) {
        let mut slot = self.slot(number).await;
        if slot.kill().await {
            slot.start();
        }
    }

    /// Kills a process without a successor.
    pub(crate) async fn kill_permanently(&self, number: usize) {
        self.slot(number).await.kill().await;
    }

    /// Stops the last process gracefully, or starts it if it is stopped.
    pub(crate) async fn toggle_optional(&self) {
        let mut slot = self.slot(self.len() - 1).await;
        if slot.child.is_none() {
            return slot.start();
        }
        // It must exit, but its status depends on which servers are available.
        slot.stop().await;
        slot.child = None;
    }

    /// Freezes a process for a while, without blocking faults in other processes.
    pub(crate) async fn freeze(&self, number: usize, time: Duration) {
        let slot = self.slot(number).await;
        if slot.signal(Signal::STOP) {
            tokio::time::sleep(time).await;
            slot.signal(Signal::CONT);
        }
    }

    /// The total CPU time of the processes whose names contain `word`.
    pub(crate) async fn used(&self, word: &str) -> Duration {
        let mut used = Duration::ZERO;
        for slot in self.slots() {
            let slot = slot.lock().await;
            if slot.name.contains(word) {
                used += slot.used();
            }
        }
        used
    }

    /// Panics if a process has exited unexpectedly.
    pub(crate) fn check_running(&self) {
        for slot in self.slots() {
            // A locked slot is checked by the fault that holds it.
            let Ok(mut slot) = slot.try_lock() else { continue };
            slot.check_running();
        }
    }

    /// Stops these processes permanently, and asserts that each exits successfully.
    pub(crate) async fn stop(&self, numbers: Range<usize>) {
        for number in numbers {
            let mut slot = self.slot(number).await;
            if slot.child.is_some() {
                let status = slot.stop().await;
                assert!(status.success(), "{}: {status}\n{}", slot.name, slot.tail());
                slot.child = None;
            }
        }
    }

    /// Where the processes' logs are, until [`remove_logs`](Self::remove_logs).
    pub(crate) fn logs(&self) -> &Path {
        &self.logs
    }

    /// Removes the logs after a successful run.
    pub(crate) fn remove_logs(&self) {
        // A failure only leaves a few temporary files.
        let _ = std::fs::remove_dir_all(&self.logs);
    }
}

impl Slot {
    fn check_running(&mut self) {
        let Some(child) = &mut self.child else { return };
        let Some(status) = child.try_wait().expect("a child process") else { return };
        panic!("{} exited unexpectedly: {status}\n{}", self.name, self.tail());
    }

    /// Returns whether it was running.
    async fn kill(&mut self) -> bool {
        self.check_running();
        let Some(mut child) = self.child.take() else { return false };
        child.kill().await.expect("a child process");
        true
    }

    fn start(&mut self) {
        self.child = Some(self.command.spawn().expect("the soak binary"));
    }

    async fn stop(&mut self) -> ExitStatus {
        self.signal(Signal::TERM);
        let child = self.child.as_mut().expect("a running process");
        let ended = timeout(SHUTDOWN_TIMEOUT, child.wait()).await;
        let Ok(status) = ended else {
            panic!("{} did not stop within {SHUTDOWN_TIMEOUT:?}\n{}", self.name, self.tail())
        };
        status.expect("a child process")
    }

    fn signal(&self, signal: Signal) -> bool {
        let pid = self
            .child
            .as_ref()
            .and_then(Child::id)
            .and_then(|id| i32::try_from(id).ok())
            .and_then(Pid::from_raw);
        pid.is_some_and(|pid| kill_process(pid, signal).is_ok())
    }

    fn used(&self) -> Duration {
        cpu_time(self.child.as_ref().and_then(Child::id).expect("a running process"))
    }

    fn tail(&self) -> String {
        let text = std::fs::read_to_string(&self.log).unwrap_or_default();
        let lines: Vec<_> = text.lines().collect();
        lines[lines.len().saturating_sub(20)..].join("\n")
    }
}
