//! Prints what became of the messages.

use std::time::Duration;

use aftercommit::Outcome;
use aftercommit::inbox::Counts;
use aftercommit_statements::{Effects, Totals};

use crate::output;

const MAX_INTERVAL: Duration = Duration::from_secs(60);

/// Prints the totals when they have changed: at first every second, then less and less often. Never returns.
pub(super) async fn report(counts: &Counts, effects: &Effects) {
    let (mut printed, mut interval) = (summary(counts, effects), Duration::from_secs(1));
    // Messages may already have been handled.
    if Outcome::ALL.iter().any(|outcome| counts.get(*outcome) > 0) {
        printed.clear();
    }
    loop {
        tokio::time::sleep(interval).await;
        let current = summary(counts, effects);
        if current != printed {
            output::err(&current);
            (printed, interval) = (current, (interval * 2).min(MAX_INTERVAL));
        }
    }
}

pub(super) fn summary(counts: &Counts, effects: &Effects) -> String {
    let [duplicates, retried, dead_lettered] =
        [Outcome::Duplicate, Outcome::Retried, Outcome::Parked].map(|outcome| counts.get(outcome));
    let Totals { applied, no_rows, unmatched } = effects.totals();
    let others =
        [("changed no row", no_rows), ("unmatched", unmatched)].into_iter().filter(|(_, count)| *count > 0);
    let others: String = others.map(|(name, count)| format!(", {name} {count}")).collect();
    format!(
        "applied {applied}, duplicates {duplicates}, retried {retried}, dead-lettered {dead_lettered}{others}"
    )
}
