//! Why no more letters were looked at, and what that means.

use aftercommit::inbox::letters::End;
use serde_json::Value;

use crate::args::{LettersArgs, format_duration};

/// For people.
pub(super) fn note(end: Option<End>, args: &LettersArgs) -> String {
    match end {
        Some(End::Silence) => format!(
            "nothing more came for {}: that was all, but for what somebody else has in hand (--wait waits longer)",
            format_duration(args.wait)
        ),
        Some(End::Limit) => "stopped at the limit: there may be more (--limit)".to_owned(),
        Some(End::Full) => format!(
            "stopped with {} letters in hand that stay: there may be more behind them (--look-at)",
            args.look_at
        ),
        _ => "stopped before the end: there may be more".to_owned(),
    }
}

/// For programs.
pub(super) fn name(end: Option<End>) -> Value {
    match end {
        Some(End::Silence) => "silence".into(),
        Some(End::Limit) => "limit".into(),
        Some(End::Full) => "lookAt".into(),
        _ => Value::Null,
    }
}
