//! Describes why a scan of dead letters ended.

use aftercommit::inbox::driver::dead_letters::End;
use serde_json::{Value, json};

use super::NOT_FOUND;
use super::target::Target;
use crate::args::{SelectionArgs, format_duration};

#[derive(Clone, Copy)]
pub(super) struct Scan {
    pub(super) end: Option<End>,
    /// Whether every dead letter was read.
    pub(super) complete: bool,
}

impl Scan {
    pub(super) const fn of_database(is_limited: bool) -> Self {
        Self { end: Some(if is_limited { End::Limit } else { End::Silence }), complete: !is_limited }
    }

    pub(super) fn add_to(self, mut object: Value, target: &Target<'_>) -> Value {
        object["end"] = json!(self.end);
        object["complete"] = self.complete.into();
        object["storage"] = target.storage().into();
        object
    }

    /// Also names the storage, because the other one may have the dead letters.
    pub(super) fn note(self, target: &Target<'_>) -> String {
        const DATABASE: &str = "used the database, not the broker's queue (--failures)";
        match (target.is_database, self.complete) {
            (true, true) => DATABASE.to_owned(),
            (true, false) => format!("{}; {DATABASE}", self.reason(target.args)),
            (false, _) => format!(
                "{}; used the broker's queue, not the database (--failures)",
                self.reason(target.args)
            ),
        }
    }

    pub(super) fn reason(self, args: &SelectionArgs) -> String {
        match self.end {
            Some(End::Silence) if self.complete => format!(
                "no more arrived within {} (--wait), and the broker has no others",
                format_duration(args.wait)
            ),
            Some(End::Silence) => format!(
                "no more arrived within {} (--wait); the broker cannot confirm that there are no others",
                format_duration(args.wait)
            ),
            Some(End::Limit) => "stopped at the limit; there may be more (--limit)".to_owned(),
            Some(End::Full) => {
                format!(
                    "stopped after skipping {} dead letters; there may be more (--max-skipped)",
                    args.max_skipped
                )
            }
            _ => "stopped before the end; there may be more".to_owned(),
        }
    }
}

/// The error for a scan without a match.
pub(super) const fn missing(is_complete: bool) -> &'static str {
    if is_complete { NOT_FOUND } else { "no match among the dead letters that were read" }
}
