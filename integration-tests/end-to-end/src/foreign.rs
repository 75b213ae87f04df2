//! Runs the Python programs in `foreign/`, which are independent of aftercommit.

use std::path::Path;
use std::process::Stdio;
use std::time::Duration;

use aftercommit_core::BoxError;
use rustix::process::{Pid, Signal, kill_process};
use serde_json::Value;
use tokio::io::{AsyncBufReadExt, AsyncWriteExt as _, BufReader, Lines};
use tokio::process::{Child, ChildStdout, Command};
use tokio::time::timeout;

/// The command for `foreign/NAME`, with its input and output piped.
#[must_use]
pub fn command(name: &str, args: &[&str]) -> Command {
    let python = test_servers::python::with_clients().unwrap_or_else(|error| panic!("{error}"));
    let mut command = Command::new(python);
    command.arg(Path::new(env!("CARGO_MANIFEST_DIR")).join("../foreign").join(name)).args(args);
    command
        .env("PYTHONDONTWRITEBYTECODE", "1")
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .kill_on_drop(true);
    command
}

/// Runs a program that takes a JSON list of steps, and returns the messages of each step that reads.
pub async fn run_steps(name: &str, broker: &str, steps: Vec<Value>) -> Result<Vec<Vec<Value>>, BoxError> {
    let mut child = command(name, &[broker]).spawn()?;
    child.stdin.take().expect("a pipe").write_all(Value::from(steps).to_string().as_bytes()).await?;
    let output = child.wait_with_output().await?;
    assert!(output.status.success(), "{name} failed: {}", output.status);
    Ok(String::from_utf8(output.stdout)?.lines().map(serde_json::from_str).collect::<Result<_, _>>()?)
}

/// A running program. Dropping it kills it.
#[derive(Debug)]
pub struct Script {
    name: String,
    child: Child,
    lines: Lines<BufReader<ChildStdout>>,
}

impl Script {
    /// Starts `foreign/NAME`.
    #[must_use]
    pub fn start(name: &str, args: &[&str]) -> Self {
        Self::spawn(name, &mut command(name, args))
    }

    /// Starts any program. `name` is for error messages.
    #[must_use]
    pub fn spawn(name: &str, command: &mut Command) -> Self {
        command.stdin(Stdio::null()).stdout(Stdio::piped()).kill_on_drop(true);
        let mut child = command.spawn().unwrap_or_else(|error| panic!("{name}: {error}"));
        let lines = BufReader::new(child.stdout.take().expect("a pipe")).lines();
        Self { name: name.to_owned(), child, lines }
    }

    /// Sends it a signal.
    pub fn signal(&self, signal: Signal) {
        let pid = self.child.id().and_then(|id| Pid::from_raw(id.cast_signed()));
        kill_process(pid.expect("a running program"), signal).expect("a running program");
    }

    /// Reads lines until one matches.
    pub async fn wait_for(&mut self, what: &str, limit: Duration, wanted: impl Fn(&str) -> bool) -> String {
        let reading = async {
            while let Some(line) = self.lines.next_line().await.expect("UTF-8") {
                if wanted(&line) {
                    return line;
                }
            }
            panic!("{} ended before {what}", self.name);
        };
        timeout(limit, reading)
            .await
            .unwrap_or_else(|_| panic!("{}: {what}: not within {limit:?}", self.name))
    }

    /// Reads all output and asserts that the program succeeds.
    pub async fn finish(mut self, limit: Duration) -> Vec<String> {
        let mut all = Vec::new();
        let reading = async {
            while let Some(line) = self.lines.next_line().await.expect("UTF-8") {
                all.push(line);
            }
            self.child.wait().await.expect("an exit status")
        };
        let ended = timeout(limit, reading).await;
        let last = || all[all.len().saturating_sub(30)..].join("\n");
        match ended {
            Ok(status) => assert!(status.success(), "{} failed ({status}):\n{}", self.name, last()),
            Err(_) => panic!("{} did not end within {limit:?}:\n{}", self.name, last()),
        }
        all
    }
}
