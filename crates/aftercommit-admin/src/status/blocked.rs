//! The findings about messages that wait behind a failed one of their key.

use std::time::Duration;

use aftercommit_inbox::driver::failures::{BLOCKED_AFTER, Blockage};

use super::{Finding, Kind, Reports};
use crate::text::Number as _;

/// A few blocked messages with keys are all that a quiet source has, although it would handle any other key.
const MIN_FOR_WHOLE_SOURCE: u64 = 10;

/// A source that has handled a message this recently is not blocked as a whole.
const RECENT_MINUTES: u64 = 5;

pub(super) fn evaluate(reports: &Reports, blockage: &Blockage) -> Option<Finding> {
    let Blockage { consumer, source, messages, waited, blocker, .. } = blockage;
    if *waited < BLOCKED_AFTER {
        return None;
    }
    let waiting =
        format!("{} on {source}, blocked behind {}", messages.of("waiting message"), blockage.behind());
    let (kind, what, value) = if is_whole_source(reports, blockage) {
        (Kind::SourceBlocked, format!("handles nothing: it has {waiting}"), *messages)
    } else {
        (Kind::MessagesBlocked, format!("has {waiting}"), waited.as_secs())
    };
    let finding = Finding::of_consumer(kind, consumer, &what, blocker.fix())
        .source(source)
        .detail(blocker.error.as_deref().unwrap_or_default())
        .value(value)
        .since(Some(reports.now - *waited));
    Some(finding.command(&blocker.command(), &[]))
}

fn is_whole_source(reports: &Reports, blockage: &Blockage) -> bool {
    let all = reports.activity.iter().flatten();
    let mut minutes =
        all.filter(|it| it.consumer == blockage.consumer && it.source == blockage.source).peekable();
    let is_keyless = blockage.blocker.is_keyless;
    let is_known = minutes.peek().is_some();
    // Activity is counted by the minute, so that of the first blocked minute may be from before. Without keys, it most likely is.
    let first_minute = minutes_ago(reports, blockage.waited);
    let is_since_then =
        |minutes_ago| minutes_ago < first_minute || minutes_ago == first_minute && !is_keyless;
    let has_handled =
        minutes.any(|it| it.handled > 0 && it.minutes_ago < RECENT_MINUTES && is_since_then(it.minutes_ago));
    !has_handled && (is_keyless || is_known && blockage.messages >= MIN_FOR_WHOLE_SOURCE)
}

/// A heartbeat can report the activity from before a wait in the next minute.
fn minutes_ago(reports: &Reports, age: Duration) -> u64 {
    let reported_by = reports.now - age + aftercommit_core::driver::facts::HEARTBEAT_INTERVAL;
    (reports.now.unix_timestamp() / 60).abs_diff(reported_by.unix_timestamp() / 60)
}
