//! The times of a cron expression in a time zone.

use aftercommit_core::ConfigError;
use croner::Cron;
use croner::parser::{CronParser, FixedTimeRule, Seconds, Year};
use jiff::tz::TimeZone;
use jiff::{Timestamp, ZonedDateTime};
use time::{OffsetDateTime, UtcOffset};

/// The position of the hours among the fields, counted from the last, because the seconds are optional.
const HOURS_FROM_END: usize = 3;

/// Every time that it returns has the zone's offset.
#[derive(Clone, Debug)]
pub(super) struct Calendar {
    cron: Cron,
    zone: TimeZone,
}

impl Calendar {
    pub(super) fn new(expression: &str, zone: &str) -> Result<Self, ConfigError> {
        let zone = TimeZone::get(zone).map_err(|_| ConfigError::Invalid {
            what: "the time zone",
            reason: format!("{zone:?} is unknown; use an IANA name, such as Europe/Berlin or UTC"),
        })?;
        let hours = expression.split_whitespace().nth_back(HOURS_FROM_END);
        // `@daily` and `@hourly` have no fields, and the library's own rule suits both.
        let has_fixed_hours = hours.is_some_and(|hours| !hours.contains('*'));
        let rule = if has_fixed_hours { FixedTimeRule::All } else { FixedTimeRule::SingleValue };
        let parser =
            CronParser::builder().seconds(Seconds::Optional).year(Year::Disallowed).fixed_time_rule(rule);
        let cron = parser.build().parse(expression).map_err(|error| ConfigError::Invalid {
            what: "the cron expression",
            reason: format!(
                "{expression:?}: {error}; write minute, hour, day of month, month and weekday, as in \"0 3 * * *\""
            ),
        })?;
        Ok(Self { cron, zone })
    }

    /// The first occurrence after this time, if there is any.
    pub(super) fn after(&self, time: OffsetDateTime) -> Option<OffsetDateTime> {
        to_time(&self.cron.find_next_occurrence(&self.zoned(time)?, false).ok()?)
    }

    /// The last occurrence up to this time.
    pub(super) fn through(&self, time: OffsetDateTime) -> Option<OffsetDateTime> {
        to_time(&self.cron.find_previous_occurrence(&self.zoned(time)?, true).ok()?)
    }

    /// The same time, to the second.
    pub(super) fn local(&self, time: OffsetDateTime) -> OffsetDateTime {
        self.zoned(time).as_ref().and_then(to_time).unwrap_or(time)
    }

    fn zoned(&self, time: OffsetDateTime) -> Option<ZonedDateTime> {
        Some(Timestamp::from_second(time.unix_timestamp()).ok()?.to_zoned_datetime(self.zone.clone()))
    }
}

fn to_time(time: &ZonedDateTime) -> Option<OffsetDateTime> {
    let offset = UtcOffset::from_whole_seconds(time.offset().seconds()).ok()?;
    OffsetDateTime::from_unix_timestamp(time.timestamp().as_second()).ok()?.checked_to_offset(offset)
}
