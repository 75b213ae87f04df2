//! The stored form of conditions: a JSON object with each kind's `reason`, and `since` in seconds since 1970. A relay
//! adds the members `number`, `lock`, `target` and `recurring`, and a consumer's instance adds `wiring`.

use aftercommit_core::BrokerIdentity;
use aftercommit_core::driver::facts::{Condition, ConditionKind, RelayHeartbeat};
use aftercommit_core::driver::target::{DestinationLimit, RelayTarget};
use aftercommit_inbox::driver::control::{Instance, InstanceState};
use serde_json::{Value, json};
use time::OffsetDateTime;

use crate::liveness::LockId;

pub(crate) fn encode_instance(instance: &Instance) -> String {
    let mut all = to_json(&instance.conditions);
    all["wiring"] = json!(instance.wiring);
    all.to_string()
}

/// Completes an instance whose state is known. What an unresponsive one has observed is outdated.
pub(crate) fn decode_instance(instance: &mut Instance, text: &str) {
    let mut all: Value = serde_json::from_str(text).unwrap_or_default();
    if instance.state != InstanceState::Unresponsive {
        instance.conditions = decode(&all);
    }
    let wiring = all.get_mut("wiring").map(Value::take).unwrap_or_default();
    instance.wiring = serde_json::from_value(wiring).unwrap_or_default();
}

fn to_json(conditions: &[Condition]) -> Value {
    let entry = |it: &Condition| {
        (it.kind.as_str(), json!({ "reason": it.reason, "since": it.since.unix_timestamp() }))
    };
    Value::from_iter(conditions.iter().map(entry))
}

/// Skips the kinds of later releases.
fn decode(all: &Value) -> Vec<Condition> {
    let condition = |kind: &ConditionKind| {
        let entry = all.get(kind.as_str())?;
        let since = OffsetDateTime::from_unix_timestamp(entry["since"].as_i64()?).ok()?;
        Some(Condition::new(*kind, entry["reason"].as_str()?, since))
    };
    ConditionKind::ALL.iter().filter_map(condition).collect()
}

pub(super) fn encode_relay(heartbeat: &RelayHeartbeat, lock: Option<LockId>) -> String {
    let mut all = to_json(&heartbeat.conditions);
    all["number"] = heartbeat.number.into();
    all["lock"] = lock.map(|lock| lock.to_string()).into();
    if !heartbeat.recurring.is_empty() {
        all["recurring"] = json!(heartbeat.recurring);
    }
    if let Some(RelayTarget { broker, topic_prefix, destinations, .. }) = &heartbeat.target {
        all["target"] = json!({
            "broker": broker.kind, "broker_names": broker.names, "topic_prefix": topic_prefix,
            "destinations": destinations.names(), "is_only": destinations.is_only(),
        });
    }
    all.to_string()
}

pub(super) fn decode_relay(id: String, text: &str) -> RelayHeartbeat {
    let all: Value = serde_json::from_str(text).unwrap_or_default();
    let mut heartbeat = RelayHeartbeat::default();
    heartbeat.id = id;
    heartbeat.conditions = decode(&all);
    heartbeat.number = all["number"].as_u64().unwrap_or_default();
    heartbeat.target = decode_target(&all["target"]);
    heartbeat.recurring = serde_json::from_value(all["recurring"].clone()).unwrap_or_default();
    heartbeat
}

pub(super) fn decode_lock(text: &str) -> Option<LockId> {
    LockId::parse(serde_json::from_str::<Value>(text).ok()?["lock"].as_str()?)
}

fn decode_target(target: &Value) -> Option<RelayTarget> {
    let texts = |name: &str| serde_json::from_value::<Vec<String>>(target[name].clone()).ok();
    let broker = BrokerIdentity::new(target["broker"].as_str()?, texts("broker_names")?);
    let limit = if target["is_only"].as_bool()? { DestinationLimit::Only } else { DestinationLimit::Except };
    Some(RelayTarget::new(broker, target["topic_prefix"].as_str()?.to_owned(), limit(texts("destinations")?)))
}
