//! The order of the broker's deliveries, read from the members' logs.
//!
//! The broker may send a message before an earlier unsettled one of its key (see `docs/reference/pulsar.md`). A member cannot
//! detect that, so the resulting order of effects is not aftercommit's fault.

use std::collections::BTreeMap;
use std::path::Path;

/// The line prefix that marks each start of a member in its log.
pub(crate) const START_MARKER: &str = "process ";

/// Positions in delivery order, by process and session.
#[derive(Debug, Default)]
pub(crate) struct Arrivals(BTreeMap<(u32, u64), Vec<String>>);

impl Arrivals {
    /// Reads all logs in a folder.
    pub(crate) fn read(logs: &Path) -> Self {
        let mut arrivals = Self::default();
        for entry in std::fs::read_dir(logs).expect("a folder of logs") {
            let log = std::fs::read(entry.expect("an entry").path()).expect("a log");
            arrivals.add(&String::from_utf8_lossy(&log));
        }
        arrivals
    }

    fn add(&mut self, log: &str) {
        let mut process = 0;
        for line in log.lines() {
            if let Some(id) = line.strip_prefix(START_MARKER).and_then(|id| id.parse().ok()) {
                process = id;
            } else if line.contains(": message received ") {
                let (session, position) = (field(line, "line="), field(line, "position="));
                let session = session.parse().expect("a session number");
                self.0.entry((process, session)).or_default().push(position.trim_matches('"').to_owned());
            }
        }
    }

    /// Whether one of the process's sessions received `later` before `earlier`.
    pub(crate) fn overtook(&self, process: u32, later: &str, earlier: &str) -> bool {
        let of_process = self.0.iter().filter(|((id, _), _)| *id == process);
        of_process.into_iter().any(|(_, received)| {
            let first = received.iter().find(|position| *position == later || *position == earlier);
            first.is_some_and(|position| position == later)
        })
    }
}

/// The value of a log field.
fn field<'a>(line: &'a str, name: &str) -> &'a str {
    let rest = line.split_once(name).map_or("", |(_, rest)| rest);
    rest.split(' ').next().unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;

    const LOG: &str = "process 7\n\
        2026-01-01T00:00:00Z TRACE aftercommit_pulsar::source::session: message received topic=t line=0 position=\"1:1:0\"\n\
        2026-01-01T00:00:00Z TRACE aftercommit_pulsar::source::session: message received topic=t line=0 position=\"1:2:0\"\n\
        process 8\n\
        2026-01-01T00:00:00Z  WARN other: unrelated\n\
        2026-01-01T00:00:00Z TRACE aftercommit_pulsar::source::session: message received topic=t line=0 position=\"1:2:0\"\n\
        2026-01-01T00:00:00Z TRACE aftercommit_pulsar::source::session: message received topic=t line=0 position=\"1:1:0\"\n";

    #[test]
    fn overtaking_is_reported_only_for_the_process_that_saw_it() {
        let mut arrivals = Arrivals::default();
        arrivals.add(LOG);
        assert!(!arrivals.overtook(7, "1:2:0", "1:1:0"));
        assert!(arrivals.overtook(8, "1:2:0", "1:1:0"));
        assert!(!arrivals.overtook(9, "1:2:0", "1:1:0"));
    }
}
