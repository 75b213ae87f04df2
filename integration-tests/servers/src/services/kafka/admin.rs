//! The Java process that runs Kafka's admin client.

use std::io::{BufRead, BufReader, Write};
use std::process::{Child, ChildStdin, ChildStdout, Command, Stdio};
use std::sync::mpsc::{Receiver, RecvTimeoutError, Sender, channel};
use std::thread;
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use serde_json::Value;

use super::program;
use crate::error::{Context, Error, Result};
use crate::services::jars::short_lived_options;

/// Added to each request's deadline, because the JVM may start slowly on a busy machine.
const GRACE: Duration = Duration::from_secs(60);

/// One JVM serves all requests, because starting one takes a second.
#[derive(Debug)]
pub(crate) struct Admin {
    deadline: Duration,
    pipes: Mutex<Pipes>,
}

#[derive(Debug)]
struct Pipes {
    // Exits when its input closes, so it cannot outlive this process.
    child: Child,
    input: ChildStdin,
    responses: Receiver<Value>,
    last_id: u64,
}

impl Admin {
    pub(crate) fn start(bootstrap: &str, deadline: Duration) -> Result<Self> {
        let mut java = program::operator(&short_lived_options("-Xmx128m"), Command::new("java"))?;
        java.arg(bootstrap).arg(deadline.as_millis().to_string()).current_dir("/");
        // Its standard error only says that no logging binding is installed.
        java.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::null());
        let mut child = java.spawn().with_context(|| "starting java".to_owned())?;
        let no_pipes = || Error::new("java has no pipes");
        let input = child.stdin.take().ok_or_else(no_pipes)?;
        let output = child.stdout.take().ok_or_else(no_pipes)?;
        let (sender, responses) = channel();
        thread::spawn(move || forward(output, &sender));
        Ok(Self { deadline, pipes: Mutex::new(Pipes { child, input, responses, last_id: 0 }) })
    }

    /// Sends a request and waits for the matching response.
    pub(crate) fn send(&self, mut request: Value) -> Result<Value> {
        let what = format!("kafka admin request {request}");
        let mut pipes = self.pipes.lock();
        pipes.last_id += 1;
        let id = pipes.last_id;
        request["id"] = id.into();
        writeln!(pipes.input, "{request}").with_context(|| what.clone())?;
        let until = Instant::now() + self.deadline + GRACE;
        loop {
            let mut response =
                match pipes.responses.recv_timeout(until.saturating_duration_since(Instant::now())) {
                    Ok(response) => response,
                    Err(RecvTimeoutError::Timeout) => return Err(Error::new(format!("{what}: timed out"))),
                    Err(RecvTimeoutError::Disconnected) => {
                        return Err(Error::new(format!("{what}: the admin client's process exited")));
                    }
                };
            // Skip late responses to requests that timed out.
            if response["id"] == id {
                return match response["error"].as_str() {
                    Some(error) => Err(Error::new(format!("{what}: {error}"))),
                    None => Ok(response["ok"].take()),
                };
            }
        }
    }
}

fn forward(output: ChildStdout, responses: &Sender<Value>) {
    for line in BufReader::new(output).lines().map_while(std::result::Result::ok) {
        let Ok(response) = serde_json::from_str(&line) else { break };
        if responses.send(response).is_err() {
            break;
        }
    }
}

impl Drop for Pipes {
    fn drop(&mut self) {
        // It has no state to save, and these calls fail only if it has already exited.
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}
