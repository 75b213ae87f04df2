//! The stored form of conditions: a JSON object with each kind's `reason`, and `since` in seconds since 1970.

use aftercommit_core::facts::{Condition, ConditionKind};
use serde_json::{Value, json};
use time::OffsetDateTime;

pub(super) fn encode(conditions: &[Condition]) -> String {
    let entry = |it: &Condition| {
        (it.kind.as_str(), json!({ "reason": it.reason, "since": it.since.unix_timestamp() }))
    };
    Value::from_iter(conditions.iter().map(entry)).to_string()
}

/// Skips the kinds of later releases.
pub(super) fn decode(text: &str) -> Vec<Condition> {
    let all: Value = serde_json::from_str(text).unwrap_or_default();
    let condition = |kind: &ConditionKind| {
        let entry = all.get(kind.as_str())?;
        let since = OffsetDateTime::from_unix_timestamp(entry["since"].as_i64()?).ok()?;
        Some(Condition::new(*kind, entry["reason"].as_str()?, since))
    };
    ConditionKind::ALL.iter().filter_map(condition).collect()
}
