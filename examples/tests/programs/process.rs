//! Runs the examples as processes.

use std::io::{BufRead, BufReader};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::sync::mpsc::{Receiver, channel};
use std::time::Instant;

use test_servers::until::TIMEOUT;

const BUILD: &str = "run `cargo xtask test -p aftercommit-examples`, which builds the examples too";

/// `cargo test` builds the examples, but `cargo test --test NAME` leaves stale ones in place.
fn path(example: &str) -> PathBuf {
    let tutorial = Path::new(env!("CARGO_BIN_EXE_getting-started"));
    if example == "getting-started" {
        return tutorial.to_owned();
    }
    let program = tutorial.with_file_name("examples").join(example);
    let source = Path::new(env!("CARGO_MANIFEST_DIR")).join(format!("examples/{example}.rs"));
    let modified = |path: &Path| path.metadata().and_then(|data| data.modified()).ok();
    assert!(modified(&program) >= modified(&source), "{} is missing or stale: {BUILD}", program.display());
    program
}

/// A temporary working directory and the broker that the examples in it use.
pub(crate) struct Project {
    pub(crate) folder: tempfile::TempDir,
    pub(crate) broker: String,
}

impl Project {
    pub(crate) fn new(broker: impl Into<String>) -> Self {
        Self { folder: tempfile::tempdir().unwrap(), broker: broker.into() }
    }

    pub(crate) fn on_queue_file() -> Self {
        let mut project = Self::new("");
        let file = project.folder.path().join("queue.db");
        project.broker = format!("sqlqueue:{}?publish_deadline=60000", file.display());
        project
    }

    pub(crate) fn command(&self, example: &str, arguments: &[&str]) -> Command {
        let mut command = Command::new(path(example));
        match example {
            "checkout" | "consumer" | "getting-started" => command.env("BROKER_URL", &self.broker),
            "payment_provider" | "webhook" => &mut command,
            _ => command.args(["--broker", &self.broker]),
        };
        command.args(arguments).current_dir(&self.folder).stdin(Stdio::null());
        command
    }

    /// Runs an example to its end. Returns its standard output, or its standard error if it failed.
    pub(crate) fn run(&self, example: &str, arguments: &[&str]) -> Result<String, String> {
        let output = self.command(example, arguments).output().unwrap();
        let text = |bytes| String::from_utf8(bytes).unwrap();
        if output.status.success() { Ok(text(output.stdout)) } else { Err(text(output.stderr)) }
    }

    /// Starts an example, and waits until its service logs the guarantees of the running consumer.
    pub(crate) fn start(&self, example: &str, arguments: &[&str]) -> Process {
        let process = Process::start(&mut self.command(example, arguments));
        process.wait_for("each message of");
        process
    }
}

/// A running example, killed on drop.
pub(crate) struct Process {
    child: Child,
    lines: Receiver<String>,
}

impl Process {
    pub(crate) fn start(command: &mut Command) -> Self {
        let mut child = command.stdout(Stdio::piped()).spawn().unwrap();
        let (output, (sender, lines)) = (BufReader::new(child.stdout.take().unwrap()), channel());
        std::thread::spawn(move || {
            output
                .lines()
                .map(Result::unwrap)
                .inspect(|line| println!("{line}"))
                .try_for_each(|line| sender.send(line))
        });
        Self { child, lines }
    }

    pub(crate) fn line(&self) -> String {
        self.lines.recv_timeout(TIMEOUT).expect("the example printed no further line")
    }

    /// Skips to the next line that contains `text`, and returns the rest of that line.
    pub(crate) fn wait_for(&self, text: &str) -> String {
        let deadline = Instant::now() + TIMEOUT;
        while Instant::now() < deadline {
            if let Some((_, rest)) = self.line().split_once(text) {
                return rest.to_owned();
            }
        }
        panic!("the example did not print {text:?}");
    }

    /// Sends the signal, expects a graceful shutdown and returns the lines that were not read yet.
    pub(crate) fn stop(mut self, signal: &str) -> Vec<String> {
        let pid = self.child.id().to_string();
        assert!(Command::new("kill").args(["-s", signal, &pid]).status().unwrap().success());
        assert!(self.child.wait().unwrap().success(), "the example did not shut down gracefully");
        self.lines.iter().collect()
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}
