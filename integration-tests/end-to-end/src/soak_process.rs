//! Runs the soak program for a test.

use std::process::Stdio;

use tokio::io::{AsyncBufReadExt as _, BufReader};
use tokio::process::Command;

/// Runs `program` with the arguments of `cargo xtask soak`, and asserts that it passes.
pub async fn run(program: &str, args: &str) {
    let mut command = Command::new(program);
    command.args(args.split_whitespace()).stdout(Stdio::piped()).stderr(Stdio::piped()).kill_on_drop(true);
    let mut child = command.spawn().expect("the soak program");
    let mut lines = BufReader::new(child.stdout.take().expect("piped")).lines();
    // The test harness captures only what this process prints.
    let forward = async {
        while let Some(line) = lines.next_line().await.expect("UTF-8") {
            println!("{line}");
        }
    };
    let (output, ()) = tokio::join!(child.wait_with_output(), forward);
    let output = output.expect("a child process");
    assert!(output.status.success(), "{}\n{}", output.status, String::from_utf8_lossy(&output.stderr));
}
