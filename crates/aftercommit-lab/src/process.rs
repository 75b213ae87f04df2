//! The lab's handle to a producer or consumer process.

use std::io::ErrorKind;
use std::process::Stdio;
use std::time::Duration;

use aftercommit_diagnostics::command::CommandError;
use rustix::process::{Pid, Signal, WaitId, WaitIdOptions, kill_process, waitid};
use tokio::io::{AsyncBufReadExt, AsyncWriteExt, BufReader, Lines};
use tokio::process::{Child, ChildStdin, ChildStdout, Command};
use tokio::time::timeout;

use crate::error::{doing, failed};
use crate::role::Assignment;
use crate::{LogLine, Program};

/// How long a process may log nothing before it counts as stuck.
pub(crate) const TIMEOUT: Duration = Duration::from_secs(30);

/// A child process. It is killed on drop, and exits by itself if the lab dies.
pub(crate) struct Process {
    child: Child,
    lines: Lines<BufReader<ChildStdout>>,
    /// The child treats EOF on stdin as the death of the lab.
    _input: ChildStdin,
}

impl Process {
    pub(crate) async fn start(program: &Program, assignment: &Assignment) -> Result<Self, CommandError> {
        let what = || format!("starting {}", program.path.display());
        let mut text = serde_json::to_vec(assignment).map_err(doing(what()))?;
        text.push(b'\n');
        let mut child = Command::new(&program.path)
            .arg(program.argument)
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            // Ctrl-C in a terminal then reaches only the lab, which stops its children.
            .process_group(0)
            .kill_on_drop(true)
            .spawn()
            .map_err(doing(what()))?;
        let lacks = || failed(format!("{}: stdin or stdout is not piped", what()));
        let mut input = child.stdin.take().ok_or_else(lacks)?;
        let lines = BufReader::new(child.stdout.take().ok_or_else(lacks)?).lines();
        match input.write_all(&text).await {
            // It has already exited, and its exit code will show why.
            Err(error) if error.kind() == ErrorKind::BrokenPipe => {}
            written => written.map_err(doing(what()))?,
        }
        Ok(Self { child, lines, _input: input })
    }

    /// Returns the next log line, or `None` at EOF. Cancel safe.
    pub(crate) async fn line(&mut self) -> Result<Option<LogLine>, CommandError> {
        let read = self.lines.next_line().await.map_err(doing("reading a child process's output"))?;
        read.map(|text| text.parse()).transpose()
    }

    pub(crate) async fn line_or_timeout(&mut self) -> Result<Option<LogLine>, CommandError> {
        let late = |_| failed(format!("a process logged nothing for {TIMEOUT:?} and was killed"));
        timeout(TIMEOUT, self.line()).await.map_err(late)?
    }

    /// Asks it to shut down gracefully.
    pub(crate) fn terminate(&self) {
        self.signal(Signal::TERM);
    }

    /// Sends SIGSTOP, and waits until all its threads have stopped or it has exited.
    pub(crate) async fn freeze(&self) {
        self.signal(Signal::STOP);
        let options =
            WaitIdOptions::STOPPED | WaitIdOptions::EXITED | WaitIdOptions::NOHANG | WaitIdOptions::NOWAIT;
        while self.pid().is_some_and(|pid| matches!(waitid(WaitId::Pid(pid), options), Ok(None))) {
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
    }

    pub(crate) fn resume(&self) {
        self.signal(Signal::CONT);
    }

    fn signal(&self, signal: Signal) {
        if let Some(pid) = self.pid() {
            // It may already have exited.
            let _ = kill_process(pid, signal);
        }
    }

    fn pid(&self) -> Option<Pid> {
        self.child.id().and_then(|id| i32::try_from(id).ok()).and_then(Pid::from_raw)
    }

    /// Waits for the exit code. Death by a signal gives 128 plus its number, as in a shell.
    pub(crate) async fn exit_code(mut self) -> Result<i32, CommandError> {
        use std::os::unix::process::ExitStatusExt;
        let late = |_| failed(format!("a process did not exit within {TIMEOUT:?} and was killed"));
        let ended = timeout(TIMEOUT, self.child.wait()).await.map_err(late)?;
        let status = ended.map_err(doing("waiting for a process"))?;
        Ok(status.code().unwrap_or_else(|| 128 + status.signal().unwrap_or_default()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::context::RunContext;
    use crate::role::{Consume, Method, Role};

    /// A broken pipe while sending the assignment must not hide the exit code.
    #[tokio::test]
    async fn exit_before_reading_the_input_still_gives_an_exit_code() {
        let program = Program { path: "/bin/false".into(), argument: "role" };
        let text = |text: &str| text.to_owned();
        let ctx = RunContext {
            lab: text("consumer-crash"),
            product: text("sqlqueue"),
            // Larger than the pipe's buffer, so the write blocks until the child exits.
            broker: "b".repeat(1 << 20),
            database: text("sqlite:none"),
            destination: text("orders"),
            routes: false,
            run: text("1"),
        };
        let consume = Consume { method: Method::Inbox, prefetch: 1, crash: None, spared: Vec::new() };
        let assignment = Assignment { ctx, role: Role::Consumer(consume) };
        let mut process = Process::start(&program, &assignment).await.unwrap();
        assert!(process.line().await.unwrap().is_none());
        assert_eq!(process.exit_code().await.unwrap(), 1);
    }
}
