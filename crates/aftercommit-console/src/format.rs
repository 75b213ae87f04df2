//! Formats numbers and times for templates.

use std::time::Duration;

use askama::filters::Safe;
use time::{OffsetDateTime, UtcOffset};

/// Stands for a value that does not exist.
pub(crate) const NONE: &str = "–";

pub(crate) trait Number {
    /// With thousands separators.
    fn grouped(&self) -> String;

    /// With a noun whose plural ends in `s`.
    fn of(&self, noun: &str) -> String;
}

impl Number for u64 {
    fn grouped(&self) -> String {
        if *self < 1000 {
            self.to_string()
        } else {
            format!("{},{:03}", (self / 1000).grouped(), self % 1000)
        }
    }

    fn of(&self, noun: &str) -> String {
        format!("{} {noun}{}", self.grouped(), if *self == 1 { "" } else { "s" })
    }
}

pub(crate) trait Age {
    /// In one unit, rounded down.
    fn rounded(&self) -> String;
}

impl Age for Duration {
    fn rounded(&self) -> String {
        let seconds = self.as_secs();
        let units = [(2 * 86_400, 86_400, "days"), (2 * 3600, 3600, "h"), (60, 60, "min")];
        let (_, unit, name) = units.into_iter().find(|(from, ..)| seconds >= *from).unwrap_or((0, 1, "s"));
        format!("{} {name}", seconds / unit)
    }
}

pub(crate) trait Time {
    /// The distance from now, with the exact time as a tooltip.
    fn relative(&self) -> Safe<String>;

    /// In UTC, to the second.
    fn absolute(&self) -> String;
}

impl Time for Option<OffsetDateTime> {
    fn relative(&self) -> Safe<String> {
        let Some(time) = self else { return Safe(NONE.to_owned()) };
        let ahead = *time - OffsetDateTime::now_utc();
        let text = match ahead.whole_seconds() {
            -1..=1 => "now".to_owned(),
            2.. => format!("in {}", ahead.unsigned_abs().rounded()),
            _ => format!("{} ago", ahead.unsigned_abs().rounded()),
        };
        Safe(format!(r#"<span class="time" title="{}">{text}</span>"#, self.absolute()))
    }

    fn absolute(&self) -> String {
        let Some(time) = self.and_then(|time| time.checked_to_offset(UtcOffset::UTC)) else {
            return NONE.to_owned();
        };
        format!("{} {:02}:{:02}:{:02} UTC", time.date(), time.hour(), time.minute(), time.second())
    }
}

pub(crate) trait Text {
    fn or_dash(&self) -> String;
}

impl<T: ToString> Text for Option<T> {
    fn or_dash(&self) -> String {
        self.as_ref().map_or_else(|| NONE.to_owned(), T::to_string)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn numbers_and_ages_are_readable() {
        assert_eq!(
            [0, 1, 1000, 12_005_070].map(|n| n.of("event")),
            ["0 events", "1 event", "1,000 events", "12,005,070 events"]
        );
        let ages = [59, 60, 7199, 7200, 172_800].map(|seconds| Duration::from_secs(seconds).rounded());
        assert_eq!(ages, ["59 s", "1 min", "119 min", "2 h", "2 days"]);
    }
}
