//! Formats numbers and times for templates.

pub(crate) use aftercommit_admin::driver::text::{Age, Number};
use askama::filters::Safe;
use time::{OffsetDateTime, UtcOffset};

/// Stands for a value that does not exist.
pub(crate) const NONE: &str = "–";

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
