//! Describes why a scan of dead letters ended.

use aftercommit::inbox::letters::End;

use super::NOT_FOUND;
use crate::args::{LettersArgs, format_duration};

pub(super) fn note(end: Option<End>, is_complete: bool, args: &LettersArgs) -> String {
    match end {
        Some(End::Silence) if is_complete => format!(
            "no more arrived within {} (--wait), and the broker has no others",
            format_duration(args.wait)
        ),
        Some(End::Silence) => format!(
            "no more arrived within {} (--wait); the broker cannot confirm that there are no others",
            format_duration(args.wait)
        ),
        Some(End::Limit) => "stopped at the limit; there may be more (--limit)".to_owned(),
        Some(End::Full) => {
            format!("stopped after skipping {} dead letters; there may be more (--look-at)", args.look_at)
        }
        _ => "stopped before the end; there may be more".to_owned(),
    }
}

/// The error for a scan without a match.
pub(super) const fn missing(is_complete: bool) -> &'static str {
    if is_complete { NOT_FOUND } else { "no match among the dead letters that were read" }
}
