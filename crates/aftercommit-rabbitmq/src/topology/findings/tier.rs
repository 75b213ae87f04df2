//! The rules for a queue where failing messages wait.

use aftercommit_core::Finding;
use serde_json::{Value, json};

use super::{Queue, lifetime, unseen_policies};
use crate::topology::tier::{Tier, way_back};

/// Everything about this queue that threatens the promise. It is ours alone, so its settings are compared with what it is
/// declared with.
pub(in crate::topology) fn findings(queue: &Queue<'_>, tier: &Tier, source: &str) -> Vec<Finding> {
    let mut findings = lifetime(queue);
    if !queue.is_quorum() {
        let what = "it is not a quorum queue: a message can be lost on its way back";
        findings.push(Finding::refuse(queue.place(), what, ANEW));
    }
    let ttl = queue.number("message-ttl").map(|found| found.0.into());
    let ttl = (ttl, "message-ttl", json!(tier.ttl), "messages come back too early, too late or never");
    let way_back = way_back(source);
    let texts =
        way_back.map(|(key, wanted, lost)| (queue.text(key).map(Value::from), key, json!(wanted), lost));
    for (found, key, wanted, lost) in [ttl].into_iter().chain(texts) {
        if found.as_ref() != Some(&wanted) {
            let found = found.map_or_else(|| "not set".to_owned(), |found| found.to_string());
            let what = format!("its {key} is {found}, not {wanted}: {lost}");
            findings.push(Finding::refuse(queue.place(), what, mend(queue, key, &wanted)));
        }
    }
    findings.extend(unseen_policies(queue));
    findings
}

const ANEW: &str = "delete it when it is empty, and declare the subscription: arguments cannot be changed";

/// An argument that is right is overruled by a policy.
fn mend(queue: &Queue<'_>, key: &str, wanted: &Value) -> String {
    let settings = queue.settings(key);
    match &settings[..] {
        [argument, policy] if argument.value == *wanted => policy.mend.clone(),
        _ => ANEW.to_owned(),
    }
}
