//! The database's time, for SQL that the dialects share.

use std::time::Duration;

use aftercommit_inbox::retention::MAX_AGE;

pub(crate) struct Clock {
    /// The current time. It does not change within a statement.
    pub(crate) now: &'static str,
    /// The current time plus an expression in seconds.
    pub(crate) plus_seconds: fn(&str) -> String,
    /// The seconds from the current time to a timestamp.
    pub(crate) seconds_until: fn(&str) -> String,
}

impl Clock {
    #[cfg(feature = "postgres")]
    pub(crate) const POSTGRES: Self = Self {
        now: "statement_timestamp()",
        plus_seconds: |seconds| format!("(statement_timestamp() + make_interval(secs => {seconds}))"),
        seconds_until: |time| format!("date_part('epoch', {time} - statement_timestamp())"),
    };

    #[cfg(feature = "sqlite")]
    pub(crate) const SQLITE: Self = Self {
        now: "strftime('%Y-%m-%dT%H:%M:%fZ', 'now')",
        plus_seconds: |seconds| {
            format!("strftime('%Y-%m-%dT%H:%M:%fZ', 'now', format('%.3f seconds', {seconds}))")
        },
        seconds_until: |time| format!("(julianday({time}) - julianday('now')) * 86400"),
    };

    pub(crate) fn ago(&self, age: Duration) -> String {
        (self.plus_seconds)(&format!("-{:.3}", age.min(MAX_AGE).as_secs_f64()))
    }
}
