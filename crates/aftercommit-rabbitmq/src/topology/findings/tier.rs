//! Findings for retry tiers.

use aftercommit_core::Finding;
use serde_json::{Value, json};

use super::limits::refuse_queue_expiry;
use super::{Queue, lifetime, unseen_policies};
use crate::topology::tier::{Tier, return_route};

/// All findings for a retry tier. This crate owns the queue, so its settings must equal those that it is declared with.
pub(in crate::topology) fn findings(queue: &Queue<'_>, tier: &Tier, source: &str) -> Vec<Finding> {
    let mut findings = lifetime(queue);
    findings.extend(refuse_queue_expiry(queue));
    if !queue.is_quorum() {
        let what = "it is not a quorum queue: a message can be lost while it returns to the source queue";
        findings.push(Finding::refuse(queue.place(), what, REDECLARE));
    }
    let ttl = queue.number("message-ttl").map(|found| found.0.into());
    let ttl = (ttl, "message-ttl", json!(tier.ttl), "messages are retried too early, too late or never");
    let return_route = return_route(source);
    let texts = return_route.map(|(key, wanted, consequence)| {
        (queue.text(key).map(Value::from), key, json!(wanted), consequence)
    });
    for (found, key, wanted, consequence) in [ttl].into_iter().chain(texts) {
        if found.as_ref() != Some(&wanted) {
            let found = found.map_or_else(|| "not set".to_owned(), |found| found.to_string());
            let what = format!("its {key} is {found}, not {wanted}: {consequence}");
            findings.push(Finding::refuse(queue.place(), what, fix(queue, key, &wanted)));
        }
    }
    findings.extend(unseen_policies(queue));
    findings
}

const REDECLARE: &str =
    "delete it when it is empty, and declare the subscription: arguments cannot be changed";

/// If the argument is correct, a policy overrides it and must be changed instead.
fn fix(queue: &Queue<'_>, key: &str, wanted: &Value) -> String {
    let settings = queue.settings(key);
    match &settings[..] {
        [argument, policy] if argument.value == *wanted => policy.fix.clone(),
        _ => REDECLARE.to_owned(),
    }
}
