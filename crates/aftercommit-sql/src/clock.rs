//! The database's time, for SQL that the dialects share.

use std::time::Duration;

use aftercommit_inbox::retention::MAX_AGE;
use time::OffsetDateTime;
use time::format_description::well_known::Rfc3339;

pub(crate) struct Clock {
    /// The current time. It does not change within a statement.
    pub(crate) now: &'static str,
    /// The current time plus an expression in seconds.
    pub(crate) plus_seconds: fn(&str) -> String,
    /// The seconds from the current time to a timestamp.
    pub(crate) seconds_until: fn(&str) -> String,
    /// A timestamp as microseconds since 1970.
    pub(crate) micros_of: fn(&str) -> String,
    /// The reverse, for a constant.
    from_micros: fn(i128) -> String,
}

impl Clock {
    #[cfg(feature = "sqlx-postgres")]
    pub(crate) const POSTGRES: Self = Self {
        now: "statement_timestamp()",
        plus_seconds: |seconds| format!("(statement_timestamp() + make_interval(secs => {seconds}))"),
        seconds_until: |time| format!("date_part('epoch', {time} - statement_timestamp())"),
        micros_of: |time| format!("(date_part('epoch', {time}) * 1000000)::bigint"),
        from_micros: |micros| format!("to_timestamp({micros} / 1000000.0)"),
    };

    #[cfg(feature = "sqlx-mysql")]
    pub(crate) const MYSQL: Self = Self {
        now: "utc_timestamp(6)",
        plus_seconds: |seconds| {
            format!("(utc_timestamp(6) + INTERVAL round({seconds} * 1000000) MICROSECOND)")
        },
        seconds_until: |time| format!("timestampdiff(MICROSECOND, utc_timestamp(6), {time}) / 1e6"),
        micros_of: |time| format!("timestampdiff(MICROSECOND, '1970-01-01', {time})"),
        from_micros: |micros| {
            format!("(TIMESTAMP '1970-01-01 00:00:00.000000' + INTERVAL {micros} MICROSECOND)")
        },
    };

    #[cfg(feature = "sqlx-sqlite")]
    pub(crate) const SQLITE: Self = Self {
        now: "strftime('%Y-%m-%dT%H:%M:%fZ', 'now')",
        plus_seconds: |seconds| {
            format!("strftime('%Y-%m-%dT%H:%M:%fZ', 'now', format('%.3f seconds', {seconds}))")
        },
        seconds_until: |time| format!("(julianday({time}) - julianday('now')) * 86400"),
        micros_of: |time| {
            format!("(CAST(round((julianday({time}) - 2440587.5) * 86400000) AS INTEGER) * 1000)")
        },
        from_micros: |micros| format!("strftime('%Y-%m-%dT%H:%M:%fZ', {micros} / 1000000.0, 'unixepoch')"),
    };

    pub(crate) fn at(&self, time: OffsetDateTime) -> String {
        (self.from_micros)(time.unix_timestamp_nanos() / 1000)
    }

    pub(crate) fn micros_between(&self, from: &str, to: &str) -> String {
        format!("{} - {}", (self.micros_of)(to), (self.micros_of)(from))
    }

    pub(crate) fn after(&self, delay: Duration) -> String {
        (self.plus_seconds)(&format!("{:.3}", delay.min(MAX_AGE).as_secs_f64()))
    }

    pub(crate) fn ago(&self, age: Duration) -> String {
        (self.plus_seconds)(&format!("-{:.3}", age.min(MAX_AGE).as_secs_f64()))
    }
}

/// Parses RFC 3339, or the format of SQLite's date functions as UTC. Any other format, written by another program, gives `None`.
pub(crate) fn parse_time(text: &str) -> Option<OffsetDateTime> {
    let parse = |text: &str| OffsetDateTime::parse(text, &Rfc3339).ok();
    let text = text.replacen(' ', "T", 1);
    parse(&text).or_else(|| parse(&format!("{text}Z")))
}
