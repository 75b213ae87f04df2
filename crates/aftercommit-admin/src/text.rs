//! Numbers, ages and commands as the findings and the console write them.

use std::time::Duration;

/// Formats a count.
pub trait Number {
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

/// Formats a duration.
pub trait Age {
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

/// An `aftercommit` command with these options, quoted for a shell.
#[must_use]
pub fn command(words: &str, options: &[(&str, &str)]) -> String {
    let options = options.iter().map(|(name, value)| {
        let separator = if value.starts_with('-') { '=' } else { ' ' };
        format!(" --{name}{separator}{}", shlex::try_quote(value).unwrap_or_default())
    });
    format!("aftercommit {words}{}", String::from_iter(options))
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
