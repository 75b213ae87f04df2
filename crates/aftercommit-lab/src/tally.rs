//! Counts the events in a run's log.

use std::collections::BTreeSet;

use crate::LogLine;

/// The totals over all processes of a run.
#[derive(Clone, Debug, Default)]
pub(crate) struct Tally {
    pub(crate) lines: Vec<LogLine>,
    pub(crate) published: u64,
    pub(crate) published_ids: BTreeSet<String>,
    pub(crate) received: u64,
    pub(crate) received_ids: BTreeSet<String>,
    pub(crate) redelivered: u64,
    pub(crate) duplicates: u64,
    pub(crate) done: u64,
    /// Injected crashes.
    pub(crate) crashes: u64,
}

impl Tally {
    pub(crate) fn add(&mut self, line: LogLine) {
        let id = line.get("messageId").to_owned();
        match line.get("status") {
            "confirmed" => {
                self.published += 1;
                self.published_ids.insert(id);
            }
            "received" => {
                self.received += 1;
                let again = !self.received_ids.insert(id);
                // If the broker has no redelivery flag, a repeated id counts.
                let flag = line.get("redelivered");
                self.redelivered += u64::from(flag == "true" || (flag == "unknown" && again));
            }
            "duplicate_skipped" => self.duplicates += 1,
            "done" => self.done += 1,
            "crash_injected" => self.crashes += 1,
            _ => {}
        }
        self.lines.push(line);
    }
}

/// Whether these lines show a delivery that was received but is not done.
pub(crate) fn has_unfinished(lines: &[LogLine]) -> bool {
    let mut open = BTreeSet::new();
    for line in lines {
        match line.get("status") {
            "received" => open.insert(line.get("messageId")),
            "done" => open.remove(line.get("messageId")),
            _ => false,
        };
    }
    !open.is_empty()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn delivery_is_unfinished_until_it_is_done() {
        let events =
            [("a", "received"), ("b", "received"), ("a", "business_committed"), ("a", "done"), ("b", "done")];
        let lines =
            events.map(|(id, status)| LogLine::of("consumer").with("messageId", id).with("status", status));
        let unfinished = [0, 1, 4, 5].map(|count| has_unfinished(&lines[..count]));
        assert_eq!(unfinished, [false, true, true, false]);
    }

    #[test]
    fn repeated_ids_count_as_redeliveries_without_a_broker_flag() {
        let mut tally = Tally::default();
        for (id, flag) in [("a", "false"), ("a", "true"), ("b", "unknown"), ("b", "unknown"), ("b", "false")]
        {
            let line = LogLine::of("consumer").with("messageId", id).with("redelivered", flag);
            tally.add(line.with("status", "received"));
        }
        assert_eq!((tally.received, tally.received_ids.len(), tally.redelivered), (5, 2, 2));
    }
}
