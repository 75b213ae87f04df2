//! Prints what became of the messages.

use std::time::Duration;

use aftercommit::Outcome;
use aftercommit::inbox::Counts;
use aftercommit_statements::{Effects, Totals};

const MAX_INTERVAL: Duration = Duration::from_secs(60);

/// Prints the totals when they have changed: at first every second, then less and less often. Never returns.
pub(super) async fn report(counts: &[Counts], effects: &Effects, print: impl Fn(&str)) {
    // Messages may already have been handled.
    let has_handled = Outcome::ALL.iter().any(|outcome| total(counts, *outcome) > 0);
    let mut printed = if has_handled { String::new() } else { summary(counts, effects) };
    let mut interval = Duration::from_secs(1);
    loop {
        tokio::time::sleep(interval).await;
        let current = summary(counts, effects);
        if current != printed {
            print(&current);
            printed = current;
            interval = (interval * 2).min(MAX_INTERVAL);
        }
    }
}

pub(super) fn summary(counts: &[Counts], effects: &Effects) -> String {
    let Totals { applied, no_rows, unmatched } = effects.totals();
    let mut text = format!(
        "applied {applied}, duplicates {}, retried {}, dead-lettered {}",
        total(counts, Outcome::Duplicate),
        total(counts, Outcome::Retried),
        total(counts, Outcome::DeadLettered)
    );
    for (name, count) in [("changed no row", no_rows), ("unmatched", unmatched)] {
        if count > 0 {
            text += &format!(", {name} {count}");
        }
    }
    text
}

fn total(counts: &[Counts], outcome: Outcome) -> u64 {
    counts.iter().map(|counts| counts.get(outcome)).sum()
}
