//! The Python producer.

use std::process::Command;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use super::super::foreign::Producer;
use super::super::load;
use crate::soak::checks::offsets::OffsetChecker;

const FLUSH_TIMEOUT: Duration = Duration::from_secs(120);

/// Starts `foreign/produce_lines.py`, and records each message's position in the checker.
pub(super) fn start(bootstrap: &str, topic: &str, checker: &Arc<Mutex<OffsetChecker>>) -> Producer {
    let python = xtask::python::with_confluent_kafka().unwrap_or_else(|error| panic!("{error}"));
    let checker = Arc::clone(checker);
    let report = move |line: &str| {
        let (number, partition, offset) = parsed(line).unwrap_or_else(|| panic!("not a report: {line}"));
        let must_apply = !load::kind(number).is_dead_lettered();
        let mut checker = checker.lock().unwrap_or_else(PoisonError::into_inner);
        checker.report(number, partition, offset, must_apply);
    };
    Producer::start(Command::new(python), "produce_lines.py", [bootstrap, topic], FLUSH_TIMEOUT, report)
}

fn parsed(line: &str) -> Option<(usize, i32, i64)> {
    let mut fields = line.split('\t');
    let number = load::number(fields.next()?)?;
    Some((number, fields.next()?.parse().ok()?, fields.next()?.parse().ok()?))
}
