//! Prints how many messages were handled.

use std::time::Duration;

use aftercommit::Outcome;
use aftercommit::inbox::Counts;

use crate::output;

const MAX_INTERVAL: Duration = Duration::from_secs(60);

/// Prints the totals when they have changed: at first every second, then less and less often. Never returns.
pub(super) async fn report(counts: &Counts) {
    let (mut printed, mut interval) = (summary(counts), Duration::from_secs(1));
    // Messages may already have been handled.
    if Outcome::ALL.iter().any(|outcome| counts.get(*outcome) > 0) {
        printed.clear();
    }
    loop {
        tokio::time::sleep(interval).await;
        let current = summary(counts);
        if current != printed {
            output::err(&current);
            (printed, interval) = (current, (interval * 2).min(MAX_INTERVAL));
        }
    }
}

pub(super) fn summary(counts: &Counts) -> String {
    let [applied, duplicates, retried, dead_lettered] =
        [Outcome::Applied, Outcome::Duplicate, Outcome::Retried, Outcome::Parked]
            .map(|outcome| counts.get(outcome));
    format!("applied {applied}, duplicates {duplicates}, retried {retried}, dead-lettered {dead_lettered}")
}
