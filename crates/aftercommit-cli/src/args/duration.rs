//! Parses and formats durations such as `90s` or `7d`.

use std::time::Duration;

const UNITS: [(&str, u64); 5] =
    [("ms", 1), ("s", 1000), ("m", 60_000), ("h", 3_600_000), ("d", 24 * 3_600_000)];

pub(crate) fn parse_duration(text: &str) -> Result<Duration, String> {
    let (number, unit) = text.split_at(text.find(|c: char| !c.is_ascii_digit()).unwrap_or(text.len()));
    let unit = UNITS.iter().find(|(name, _)| *name == unit).map(|(_, unit)| *unit);
    let milliseconds =
        number.parse::<u64>().ok().zip(unit).and_then(|(number, unit)| number.checked_mul(unit));
    milliseconds.map(Duration::from_millis).ok_or_else(|| {
        "expected a whole number followed by ms, s, m, h or d, such as 90s, 2h or 7d".to_owned()
    })
}

/// Formats exactly, in the largest unit that divides the duration.
pub(crate) fn format_duration(duration: Duration) -> String {
    let all = u64::try_from(duration.as_millis()).unwrap_or(u64::MAX);
    let fits = UNITS.iter().rev().find(|(_, unit)| all > 0 && all.is_multiple_of(*unit));
    let (name, unit) = fits.unwrap_or(&UNITS[1]);
    format!("{}{name}", all / unit)
}

/// Formats in a single unit, rounded down.
pub(crate) fn format_age(age: Duration) -> String {
    let seconds = age.as_secs();
    let unit = [86_400, 3600, 60].into_iter().find(|unit| seconds >= 2 * unit).unwrap_or(1);
    format_duration(Duration::from_secs(seconds - seconds % unit))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn durations_are_parsed_and_formatted() {
        for (text, seconds) in [("90s", 90), ("2h", 7200), ("7d", 604_800), ("5m", 300), ("0s", 0)] {
            assert_eq!(parse_duration(text), Ok(Duration::from_secs(seconds)));
            assert_eq!(format_duration(Duration::from_secs(seconds)), text);
        }
        assert_eq!(parse_duration("250ms").map(format_duration).as_deref(), Ok("250ms"));
        for text in
            ["", "2", "h", "-1s", "1.5h", "2 h", "1h30m", "99999999999999999999d", "18446744073709551615d"]
        {
            assert!(parse_duration(text).is_err(), "{text}");
        }
    }
}
