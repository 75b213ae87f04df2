use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::process::{Command, ExitStatus};
use std::thread;
use std::time::{Duration, Instant};

use test_servers::{Error, Result};

use crate::commands::cargo::could_not_start;
use crate::commands::failures::Failures;
use crate::commands::totals::Totals;

const POLL_INTERVAL: Duration = Duration::from_millis(50);
const PROGRESS_INTERVAL: Duration = Duration::from_secs(60);

/// Something that runs tests and prints `test result: …`.
#[derive(Debug)]
pub(crate) struct Job {
    pub(crate) name: String,
    pub(crate) command: Command,
}

pub(super) struct Outcome {
    pub(super) totals: Totals,
    pub(super) failures: Failures,
    pub(super) took: Duration,
}

impl Job {
    /// Runs the job with its output in a file in `folder`, where it can be followed.
    pub(super) fn run(mut self, folder: &Path) -> Result<Outcome> {
        let start = Instant::now();
        let log = log(folder, &self.name);
        let writing = |e: std::io::Error| Error::new(format!("writing {}: {e}", log.display()));
        let file = File::create(&log).map_err(writing)?;
        self.command.stderr(file.try_clone().map_err(writing)?).stdout(file);
        let mut child = self.command.spawn().map_err(|e| could_not_start(&self.command, &e))?;
        let mut reported = start;
        let status = loop {
            let status = child.try_wait();
            match status.map_err(|e| Error::new(format!("waiting for {}: {e}", self.name)))? {
                Some(status) => break status,
                None => thread::sleep(POLL_INTERVAL),
            }
            if reported.elapsed() >= PROGRESS_INTERVAL {
                reported = Instant::now();
                println!(
                    "tests: {} has been running for {} s; its output is in {}",
                    self.name,
                    start.elapsed().as_secs(),
                    log.display()
                );
            }
        };
        let output = fs::read(&log).map_err(|e| Error::new(format!("reading {}: {e}", log.display())))?;
        Ok(Outcome::of(&self.name, &String::from_utf8_lossy(&output), status, start.elapsed()))
    }
}

/// The file with a job's output.
fn log(folder: &Path, name: &str) -> PathBuf {
    folder.join(format!("{}.log", name.replace("::", "-").replace([' ', '/'], "-")))
}

impl Outcome {
    fn of(job: &str, output: &str, status: ExitStatus, took: Duration) -> Self {
        let (mut totals, mut failures) = (Totals::default(), Failures::default());
        let mut has_result = false;
        for line in output.lines() {
            if let Some(counts) = Totals::of_line(line) {
                totals += counts;
                has_result = true;
            }
            failures.read(line);
        }
        failures.qualify(job.split_once("::").map_or(job, |(binary, _)| binary));
        if totals.failed == 0 && (!status.success() || !has_result) {
            failures
                .add(job, &format!("{output}\nthe process ended ({status}) without reporting a failed test"));
            totals += Totals::one(false);
        }
        Self { totals, failures, took }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const RESULT: &str =
        "test result: ok. 2 passed; 0 failed; 0 ignored; 0 measured; 0 filtered out; finished in 0.00s";

    fn totals_of(script: &str) -> Totals {
        let folder = tempfile::tempdir().unwrap();
        let mut command = Command::new("sh");
        command.args(["-c", script]);
        Job { name: "a job".to_owned(), command }.run(folder.path()).unwrap().totals
    }

    #[test]
    fn crashed_binary_counts_as_failed() {
        assert_eq!(totals_of(&format!("echo '{RESULT}'")), Totals { passed: 2, failed: 0, skipped: 0 });
        assert_eq!(
            totals_of(&format!("echo '{RESULT}'; exit 101")),
            Totals { passed: 2, failed: 1, skipped: 0 }
        );
        assert_eq!(totals_of("kill -9 $$ #"), Totals { passed: 0, failed: 1, skipped: 0 });
    }

    #[test]
    fn binary_without_a_result_line_counts_as_failed() {
        assert_eq!(totals_of("true"), Totals { passed: 0, failed: 1, skipped: 0 });
    }

    #[test]
    fn output_of_a_crashed_binary_is_kept_for_the_summary() {
        let status = Command::new("false").status().unwrap();
        let outcome = Outcome::of("core/lib", "stack overflow", status, Duration::ZERO);
        let summary = outcome.failures.to_string();
        assert!(summary.contains("core/lib") && summary.contains("stack overflow"), "{summary}");
        assert_eq!(outcome.failures.names().collect::<Vec<_>>(), ["core/lib"]);
    }
}
