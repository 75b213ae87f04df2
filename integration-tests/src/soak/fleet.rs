//! Starts, kills, freezes and restarts the child processes.

use std::fs::File;
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::process::{ExitStatus, Stdio};
use std::time::Duration;

use rustix::process::{Pid, Signal, kill_process};
use tokio::process::{Child, Command};
use tokio::sync::Mutex;
use tokio::time::timeout;

use crate::cpu::cpu_time;

/// The timeout of a graceful shutdown, even while servers are down.
const SHUTDOWN_TIMEOUT: Duration = Duration::from_secs(60);

pub(super) struct Fleet {
    slots: Vec<Mutex<Slot>>,
    logs: PathBuf,
}

/// A process's name and arguments.
#[derive(Clone, Debug)]
pub(super) struct Role {
    pub(super) name: String,
    pub(super) command: Vec<String>,
}

struct Slot {
    name: String,
    command: Vec<String>,
    program: PathBuf,
    log: PathBuf,
    /// `None` while it is stopped.
    child: Option<Child>,
}

impl Fleet {
    pub(super) fn start(program: &Path, roles: impl IntoIterator<Item = Role>) -> Self {
        let logs = tempfile::tempdir().expect("a folder for logs").keep();
        let mut fleet = Self { slots: Vec::new(), logs };
        roles.into_iter().for_each(|role| fleet.add(program, role));
        fleet
    }

    /// Starts one more process, which gets the next number.
    pub(super) fn add(&mut self, program: &Path, Role { name, command }: Role) {
        let log = self.logs.join(format!("{name}.log"));
        let child = Some(launch(program, &command, &log));
        self.slots.push(Mutex::new(Slot { name, command, program: program.to_owned(), log, child }));
    }

    pub(super) fn len(&self) -> usize {
        self.slots.len()
    }

    /// Kills a process and starts its successor.
    pub(super) async fn kill(&self, number: usize) {
        let mut slot = self.slots[number].lock().await;
        if slot.kill().await {
            slot.start_again();
        }
    }

    /// Kills a process without a successor.
    pub(super) async fn kill_permanently(&self, number: usize) {
        self.slots[number].lock().await.kill().await;
    }

    /// Stops the last process gracefully, or starts it if it is stopped.
    pub(super) async fn toggle_optional(&self) {
        let mut slot = self.slots.last().expect("a process").lock().await;
        if slot.child.is_none() {
            return slot.start_again();
        }
        // It must exit, but its status depends on which servers are available.
        slot.stop().await;
        slot.child = None;
    }

    /// Freezes a process for a while, without blocking faults in other processes.
    pub(super) async fn freeze(&self, number: usize, time: Duration) {
        let slot = self.slots[number].lock().await;
        if slot.signal(Signal::STOP) {
            tokio::time::sleep(time).await;
            slot.signal(Signal::CONT);
        }
    }

    /// The total CPU time of the processes whose names contain `word`.
    pub(super) async fn used(&self, word: &str) -> Duration {
        let mut used = Duration::ZERO;
        for slot in &self.slots {
            let slot = slot.lock().await;
            if slot.name.contains(word) {
                used += slot.used();
            }
        }
        used
    }

    /// Panics if a process has exited unexpectedly.
    pub(super) async fn check_running(&self) {
        for slot in &self.slots {
            // A locked slot is checked by the fault that holds it.
            let Ok(mut slot) = slot.try_lock() else { continue };
            slot.check_running();
        }
    }

    /// Stops all processes, and asserts that each exits successfully.
    pub(super) async fn stop(&self) {
        self.stop_some(0..self.len()).await;
    }

    /// Stops these processes permanently, and asserts that each exits successfully.
    pub(super) async fn stop_some(&self, numbers: Range<usize>) {
        for slot in &self.slots[numbers] {
            let mut slot = slot.lock().await;
            if slot.child.is_some() {
                let status = slot.stop().await;
                assert!(status.success(), "{}: {status}\n{}", slot.name, slot.tail());
                slot.child = None;
            }
        }
    }

    /// Where the processes' logs are, until [`remove_logs`](Self::remove_logs).
    pub(super) fn logs(&self) -> &Path {
        &self.logs
    }

    /// Removes the logs after a successful run.
    pub(super) fn remove_logs(&self) {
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

    fn start_again(&mut self) {
        self.child = Some(launch(&self.program, &self.command, &self.log));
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

fn launch(program: &Path, command: &[String], log: &Path) -> Child {
    let log = File::options().create(true).append(true).open(log).expect("a log");
    Command::new(program)
        .args(command)
        .stdin(Stdio::null())
        .stdout(Stdio::null())
        .stderr(log)
        .kill_on_drop(true)
        // When the soak's shell exits, a frozen process in its group would get SIGHUP.
        .process_group(0)
        .spawn()
        .expect("the soak binary")
}
