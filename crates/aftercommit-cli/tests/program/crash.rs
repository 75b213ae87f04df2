//! The expected output of `consumer-crash` on any broker.

use std::fs;
use std::path::PathBuf;

use crate::run::{Home, Output};

pub(crate) const EXPECTED: [&str; 11] = [
    "[assert] crashExitCode=137 PASS",
    "[assert] crashAfterBusinessCommit=1 PASS",
    "[assert] receivedTotal=4 PASS",
    "[assert] redeliveredCount=1 PASS",
    "[assert] duplicatesObserved=1 PASS",
    "[assert] duplicatesApplied=0 PASS",
    "[assert] uniqueMessageIds=3 PASS",
    "[assert] business_rows=3 PASS",
    "[assert] processed_rows=3 PASS",
    "[assert] queueDepthAfter=0 PASS",
    "[assert] consumerExitCode=0 PASS",
];

/// Checks the log's lines. `flags` is how the broker flags a first delivery and a redelivery.
pub(crate) fn assert_log(output: &Output, flags: [&str; 2]) {
    let expected = [
        "[producer] mid-1 - - confirmed",
        "[producer] mid-2 - - confirmed",
        "[producer] mid-3 - - confirmed",
        "[consumer] mid-1 1 FIRST received",
        "[consumer] mid-1 1 FIRST business_committed",
        "[consumer] mid-1 1 FIRST crash_injected",
        "[lab] mid-1 - - snapshot",
        "[consumer] mid-1 1 REDELIVERED received",
        "[consumer] mid-1 1 REDELIVERED duplicate_skipped",
        "[consumer] mid-1 1 REDELIVERED done",
        "[consumer] mid-2 1 FIRST received",
        "[consumer] mid-2 1 FIRST business_committed",
        "[consumer] mid-2 1 FIRST done",
        "[consumer] mid-3 1 FIRST received",
        "[consumer] mid-3 1 FIRST business_committed",
        "[consumer] mid-3 1 FIRST done",
        "[lab] mid-1 - - snapshot",
        "[lab] mid-2 - - snapshot",
        "[lab] mid-3 - - snapshot",
    ];
    let [first, redelivered] = flags;
    let expected = expected.map(|line| line.replace("FIRST", first).replace("REDELIVERED", redelivered));
    assert_eq!(log_summary(output), expected);
}

/// The log lines, reduced to role, message id, attempt, redelivery flag and status.
fn log_summary(output: &Output) -> Vec<String> {
    let lines = output.out.lines().filter(|line| line.contains(" timestamp="));
    let value = |line: &str, key: &str| {
        let rest = line.split(&format!(" {key}=")).nth(1).unwrap();
        rest.split(' ').next().unwrap().to_owned()
    };
    let summaries = lines.map(|line| {
        let role = line.split(' ').next().unwrap();
        let (id, attempt, status) = (value(line, "messageId"), value(line, "attempt"), value(line, "status"));
        format!("{role} {id} {attempt} {} {status}", value(line, "redelivered"))
    });
    summaries.collect()
}

/// Checks that the folder `runs` has ten runs with the same log, and returns that log.
pub(crate) fn ten_identical_logs(home: &Home) -> String {
    let folders = |path: PathBuf| fs::read_dir(path).unwrap().map(|entry| entry.unwrap().path());
    let runs = folders(home.path("runs")).flat_map(folders);
    let logs: Vec<_> = runs.map(|run| fs::read_to_string(run.join("log.txt")).unwrap()).collect();
    assert_eq!(logs.len(), 10);
    assert!(logs.iter().all(|log| *log == logs[0]), "the logs differ");
    logs[0].clone()
}

/// Checks that exactly these assertions fail, and that the verdict calls the failure expected.
pub(crate) fn assert_failed_assertions(output: &Output, failed: &[&str]) {
    let asserted = output.lines("[assert]");
    assert_eq!(asserted.len(), EXPECTED.len());
    let failures: Vec<_> = asserted.iter().filter(|line| line.contains(" FAIL expected ")).collect();
    let names: Vec<_> =
        failures.iter().map(|line| line["[assert] ".len()..].split('=').next().unwrap()).collect();
    assert_eq!(names, failed, "{}", output.all());
    let verdict = output.lines("verdict")[0];
    assert!(verdict.contains("the point of this counter-experiment"), "{verdict}");
    assert!(verdict.ends_with(&failed.join(", ")), "{verdict}");
}
