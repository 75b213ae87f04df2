//! The Python producer.

use std::collections::BTreeSet;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use super::super::foreign::Producer;
use super::super::load;

const FLUSH_TIMEOUT: Duration = Duration::from_secs(180);

/// The messages that have a receipt.
#[derive(Clone, Default)]
pub(super) struct Reported(Arc<Mutex<BTreeSet<usize>>>);

impl Reported {
    /// The published messages without a receipt.
    pub(super) fn missing(&self, published: usize) -> Vec<usize> {
        let reported = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        (0..published).filter(|number| !reported.contains(number)).collect()
    }
}

/// `foreign/produce_pulsar.py`.
pub(super) fn start(url: &str, topic: &str, reported: &Reported) -> Producer {
    let python = xtask::python::with_pulsar_client().unwrap_or_else(|error| panic!("{error}"));
    let Reported(reported) = reported.clone();
    let report = move |line: &str| {
        let number = load::number(line).unwrap_or_else(|| panic!("not a report: {line}"));
        reported.lock().unwrap_or_else(PoisonError::into_inner).insert(number);
    };
    Producer::start(python, "produce_pulsar.py", [url, topic], FLUSH_TIMEOUT, report)
}
