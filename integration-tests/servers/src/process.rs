//! Detached server processes. Pid files also hold the start time, so that a stale file never matches another process.

use std::ffi::OsStr;
use std::fs::{self, File};
use std::io::ErrorKind;
use std::path::Path;
use std::process::{Command, Stdio};
use std::thread;
use std::time::Duration;

use rustix::process::{Pid, Signal, kill_process};

use crate::error::{Context, Error, Result};
use crate::wait;

/// A process, identified by pid and start time.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Process {
    pid: i32,
    /// Boot id and start time in ticks since boot.
    started: String,
}

impl Process {
    /// The process that currently has this pid, unless it is a zombie.
    pub(crate) fn of(pid: i32) -> Option<Self> {
        let stat = fs::read_to_string(format!("/proc/{pid}/stat")).ok()?;
        let boot = fs::read_to_string("/proc/sys/kernel/random/boot_id").unwrap_or_default();
        // The command name may contain spaces and parentheses, so count fields from its closing parenthesis.
        let (_, fields) = stat.rsplit_once(')')?;
        let mut fields = fields.split_whitespace();
        let state = fields.next()?;
        let threads = fields.nth(16)?;
        let ticks = fields.nth(1)?;
        // A killed process shows as a zombie before its last thread has released its ports.
        let is_zombie = state == "X" || (state == "Z" && threads == "1");
        (!is_zombie).then(|| Self { pid, started: format!("{}:{ticks}", boot.trim()) })
    }

    /// All processes with this working directory, such as PostgreSQL's in its data directory.
    pub(crate) fn in_folder(folder: &Path) -> Vec<Self> {
        let pids = fs::read_dir("/proc").into_iter().flatten();
        pids.filter_map(|entry| entry.ok()?.file_name().to_str()?.parse().ok())
            .filter(|pid: &i32| fs::read_link(format!("/proc/{pid}/cwd")).is_ok_and(|cwd| cwd == folder))
            .filter_map(Self::of)
            .collect()
    }

    /// Reads a pid file; `None` unless the recorded process is still running.
    pub(crate) fn recorded(file: &Path) -> Option<Self> {
        let text = fs::read_to_string(file).ok()?;
        let (pid, started) = text.trim().split_once(' ')?;
        let recorded = Self { pid: pid.parse().ok()?, started: started.to_owned() };
        recorded.is_alive().then_some(recorded)
    }

    pub(crate) fn record(&self, file: &Path) -> Result<()> {
        fs::write(file, format!("{} {}\n", self.pid, self.started))
            .with_context(|| format!("writing {}", file.display()))
    }

    pub(crate) fn forget(file: &Path) -> Result<()> {
        match fs::remove_file(file) {
            Err(e) if e.kind() != ErrorKind::NotFound => {
                Err(e).with_context(|| format!("removing {}", file.display()))
            }
            _ => Ok(()),
        }
    }

    pub(crate) fn pid(&self) -> i32 {
        self.pid
    }

    pub(crate) fn is_alive(&self) -> bool {
        Self::of(self.pid).is_some_and(|now| now == *self)
    }

    /// Sends the signal. It is not an error if the process has already exited.
    pub(crate) fn signal(&self, signal: Signal) -> Result<()> {
        let pid = Pid::from_raw(self.pid).ok_or_else(|| Error::new("pid 0"))?;
        match kill_process(pid, signal) {
            Ok(()) | Err(rustix::io::Errno::SRCH) => Ok(()),
            Err(e) => Err(Error::new(format!("signalling process {}: {e}", self.pid))),
        }
    }

    /// Suspends the process, and waits until all of its threads have stopped.
    pub(crate) fn freeze(&self) -> Result<()> {
        self.signal(Signal::STOP)?;
        let what = format!("process {} to stop", self.pid);
        wait::until(&what, Duration::from_secs(10), wait::NO_PROGRESS, || Ok(self.is_frozen()))
    }

    fn is_frozen(&self) -> bool {
        let threads = fs::read_dir(format!("/proc/{}/task", self.pid)).into_iter().flatten();
        let mut states =
            threads.flatten().filter_map(|thread| fs::read_to_string(thread.path().join("stat")).ok());
        states
            .all(|stat| stat.rsplit_once(')').is_some_and(|(_, fields)| fields.trim_start().starts_with('T')))
    }

    /// Sends the signal and waits until the process is gone.
    pub(crate) fn end(&self, signal: Signal, limit: Duration) -> Result<()> {
        if !self.is_alive() {
            return Ok(());
        }
        self.signal(signal)?;
        wait::until(
            &format!("process {} to end", self.pid),
            limit,
            wait::NO_PROGRESS,
            || Ok(!self.is_alive()),
        )
    }

    /// Ends the process with `signal`, and kills it if that takes longer than `limit`.
    pub(crate) fn end_or_kill(&self, signal: Signal, limit: Duration) -> Result<()> {
        self.end(signal, limit).or_else(|_| self.end(Signal::KILL, Duration::from_secs(10)))
    }
}

/// An account to run a server as.
pub(crate) struct User {
    pub(crate) name: &'static str,
    pub(crate) uid: u32,
    pub(crate) gid: u32,
}

/// A command for a long-running server. It gets its own session, so that it survives Ctrl-C and the terminal, and
/// another user if the server refuses to run as root. `setsid` and `setpriv` use exec, so the child's pid is the
/// server's.
pub(crate) fn detached(program: impl AsRef<OsStr>, user: Option<&User>) -> Command {
    let mut command = Command::new("setsid");
    if let Some(user) = user {
        command.args(as_user(user));
    }
    command.arg(program).current_dir("/");
    command
}

/// A foreground command, optionally run as another user.
pub(crate) fn command(program: impl AsRef<OsStr>, user: Option<&User>) -> Command {
    let Some(user) = user else {
        return Command::new(program);
    };
    let [setpriv, options @ ..] = as_user(user);
    let mut command = Command::new(setpriv);
    command.args(options).arg(program).current_dir("/");
    command
}

fn as_user(user: &User) -> [String; 5] {
    let owned = |s: &str| s.to_owned();
    [
        owned("setpriv"),
        format!("--reuid={}", user.uid),
        format!("--regid={}", user.gid),
        owned("--init-groups"),
        owned("--reset-env"),
    ]
}

/// Starts a [`detached`] command with its output in `log`.
pub(crate) fn spawn(mut command: Command, log: &Path) -> Result<Process> {
    // Keep the previous log, which shows why that run ended.
    let _ = fs::rename(log, log.with_extension("log.1"));
    let out = File::create(log).with_context(|| format!("creating {}", log.display()))?;
    let err = out.try_clone().with_context(|| "duplicating the log's handle".to_owned())?;
    command.stdin(Stdio::null()).stdout(out).stderr(err);
    let mut child = command.spawn().with_context(|| format!("starting {command:?}"))?;
    let pid = i32::try_from(child.id()).with_context(|| "reading the pid".to_owned())?;
    let process = Process::of(pid);
    // Reap the child, because tests kill and restart private nodes many times.
    thread::spawn(move || child.wait());
    process.ok_or_else(|| Error::new(format!("the process exited immediately:\n{}", tail(log))))
}

/// Runs a command and returns its standard output. On failure, the error contains its output.
pub(crate) fn run(mut command: Command) -> Result<String> {
    let output = command
        .stdin(Stdio::null())
        .output()
        .with_context(|| format!("starting {}", command.get_program().display()))?;
    let text = String::from_utf8_lossy(&output.stdout).into_owned();
    if output.status.success() {
        return Ok(text);
    }
    let errors = String::from_utf8_lossy(&output.stderr);
    let program = Path::new(command.get_program()).file_name().unwrap_or_default().display().to_string();
    Err(Error::new(format!("{program} failed ({}): {text}{}", output.status, errors.trim_end())))
}

/// The last lines of a log.
pub(crate) fn tail(log: &Path) -> String {
    // A RabbitMQ crash report has about a hundred lines and begins with the reason.
    const LINES: usize = 150;
    let text = fs::read(log).map(|bytes| String::from_utf8_lossy(&bytes).into_owned()).unwrap_or_default();
    let lines: Vec<_> = text.lines().collect();
    let shown = &lines[lines.len().saturating_sub(LINES)..];
    format!("--- end of {} ---\n{}\n---", log.display(), shown.join("\n"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pid_file_matches_only_the_same_pid_and_start_time() {
        let file = std::env::temp_dir().join(format!("aftercommit-process-{}.pid", std::process::id()));
        let current = Process::of(i32::try_from(std::process::id()).unwrap()).unwrap();
        current.record(&file).unwrap();
        assert_eq!(Process::recorded(&file), Some(current.clone()));
        // The same pid after a reboot.
        Process { started: "another boot:1".to_owned(), ..current }.record(&file).unwrap();
        assert_eq!(Process::recorded(&file), None);
        Process::forget(&file).unwrap();
        Process::forget(&file).unwrap();
        assert_eq!(Process::recorded(&file), None);
    }

    #[test]
    fn freeze_suspends_the_process() {
        let mut child = Command::new("sh").args(["-c", "while :; do :; done"]).spawn().unwrap();
        let process = Process::of(i32::try_from(child.id()).unwrap()).unwrap();
        assert!(!process.is_frozen());
        process.freeze().unwrap();
        assert!(process.is_frozen());
        process.end(Signal::KILL, Duration::from_secs(10)).unwrap();
        child.wait().unwrap();
    }

    #[test]
    fn zombie_process_is_not_alive() {
        let mut child = Command::new("sleep").arg("60").spawn().unwrap();
        let process = Process::of(i32::try_from(child.id()).unwrap()).unwrap();
        process.end(Signal::KILL, Duration::from_secs(10)).unwrap();
        assert!(!process.is_alive());
        child.wait().unwrap();
    }

    #[test]
    fn failed_command_error_includes_status_and_output() {
        let mut sh = command("sh", None);
        sh.args(["-c", "echo out; echo no >&2; exit 3"]);
        let text = run(sh).unwrap_err().to_string();
        assert!(text.contains("exit status: 3") && text.contains("out") && text.contains("no"), "{text}");
    }
}
