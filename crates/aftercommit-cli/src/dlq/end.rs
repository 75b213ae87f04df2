//! Describes why a scan of dead letters ended.

use aftercommit::inbox::letters::End;
use serde_json::Value;

use crate::args::{LettersArgs, format_duration};

pub(super) fn note(end: Option<End>, args: &LettersArgs) -> String {
    match end {
        Some(End::Silence) => format!(
            "no more arrived within {} (--wait); any held by another reader were not seen",
            format_duration(args.wait)
        ),
        Some(End::Limit) => "stopped at the limit; there may be more (--limit)".to_owned(),
        Some(End::Full) => {
            format!("stopped after skipping {} dead letters; there may be more (--look-at)", args.look_at)
        }
        _ => "stopped before the end; there may be more".to_owned(),
    }
}

/// The value of the JSON key `end`.
pub(super) fn name(end: Option<End>) -> Value {
    match end {
        Some(End::Silence) => "silence".into(),
        Some(End::Limit) => "limit".into(),
        Some(End::Full) => "lookAt".into(),
        _ => Value::Null,
    }
}
