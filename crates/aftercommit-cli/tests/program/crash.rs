//! The expected output of `consumer-crash` on any broker.

use std::fs;
use std::path::Path;

use crate::run::Output;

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

/// The log lines, reduced to role, message id, attempt, redelivery flag and status.
pub(crate) fn log_summary(output: &Output) -> Vec<String> {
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

/// The stored logs of all runs.
pub(crate) fn logs(runs: &Path) -> Vec<String> {
    let folders = |path: &Path| fs::read_dir(path).unwrap().map(|entry| entry.unwrap().path()).collect();
    let groups: Vec<_> = folders(runs);
    let runs = groups.iter().flat_map(|group| -> Vec<_> { folders(group) });
    runs.map(|run| fs::read_to_string(run.join("log.txt")).unwrap()).collect()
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
