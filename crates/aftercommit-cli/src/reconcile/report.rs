//! Prints the findings as text or JSON.

use aftercommit::core::driver::dead_letter::{MAX_FIELD, readable};
use aftercommit::outbox::admin::{OutboxEntry, Status};
use serde_json::{Value, json};

use super::compare::{Anomalies, Findings, SideFindings};
use super::outbox::Reasons;
use crate::args::{ReconcileArgs, StoreArgs};
use crate::table::MAX_CELL;
use crate::{exit, output, shell};

/// Returns the exit code.
pub(super) fn print(findings: &Findings, reasons: &Reasons, args: &ReconcileArgs) -> u8 {
    let code = if findings.agree() { exit::OK } else { exit::FAILED };
    if args.json {
        output::out(json!({
            "agree": findings.agree(),
            "first": object(&findings.first, &reasons.events),
            "second": object(&findings.second, &[]),
            "unsentEvents": reasons.unsent.map(|(unsent, _)| unsent),
            "failedEvents": reasons.unsent.map(|(_, failed)| failed),
            "exitCode": code,
        }));
        return code;
    }
    for (side, found, events) in
        [("the first", &findings.first, &*reasons.events), ("the second", &findings.second, &[])]
    {
        print_anomalies(&format!("only in {side}"), &found.unmatched, |index, _| {
            events.get(index)?.as_ref().map(reason)
        });
        print_anomalies(&format!("more than once in {side}"), &found.repeated, |_, times| {
            Some(format!("{times} times"))
        });
        if found.null_keys > 0 {
            output::out(format!("rows without a key in {side}: {}", found.null_keys));
        }
    }
    let (first, second) = (findings.first.keys, findings.second.keys);
    if findings.agree() {
        output::out(format!("the databases agree: {first} keys"));
        return code;
    }
    output::out(format!("the databases differ: {first} keys in the first, {second} in the second"));
    for line in advice(findings, reasons, &args.store) {
        output::err(line);
    }
    code
}

fn print_anomalies(title: &str, anomalies: &Anomalies, more: impl Fn(usize, u64) -> Option<String>) {
    if anomalies.count == 0 {
        return;
    }
    output::out(format!("{title}: {}", anomalies.count));
    for (index, (key, times)) in anomalies.first.iter().enumerate() {
        let more = more(index, *times).map(|more| format!("  {more}")).unwrap_or_default();
        output::out(format!("  {}{more}", readable(key, MAX_FIELD)));
    }
    let left = anomalies.count.saturating_sub(anomalies.first.len() as u64);
    if left > 0 {
        output::out(format!("  and {left} more (--limit)"));
    }
}

/// Describes the outbox event of a missing key.
fn reason(event: &OutboxEntry) -> String {
    let id = readable(&event.id, MAX_FIELD);
    match (event.status, &event.last_error) {
        (Status::Published, _) => format!("event {id} was published"),
        (Status::Failed, Some(error)) => format!("event {id} failed: {}", readable(error, MAX_CELL)),
        (status, _) => format!("event {id} is unpublished: {}", status.as_str()),
    }
}

fn advice(findings: &Findings, reasons: &Reasons, store: &StoreArgs) -> Vec<String> {
    let mut lines = Vec::new();
    if let Some((unsent @ 1.., failed)) = reasons.unsent {
        lines.push(format!(
            "unpublished events in the first database's outbox: {unsent} ({failed} failed); {} shows why",
            shell::outbox(store, "list")
        ));
    }
    if findings.first.unmatched.count > 0 {
        lines.push(
            "a published event that the second database lacks is in flight or was dead-lettered: `aftercommit dlq list --source NAME --consumer NAME`"
                .to_owned(),
        );
    }
    lines
}

fn object(found: &SideFindings, events: &[Option<OutboxEntry>]) -> Value {
    let unmatched = found.unmatched.first.iter().enumerate().map(|(index, (key, _))| {
        let event = events.get(index).and_then(Option::as_ref);
        json!({
            "key": key,
            "eventId": event.map(|event| &event.id),
            "eventStatus": event.map(|event| event.status.as_str()),
            "lastError": event.and_then(|event| event.last_error.as_ref()),
        })
    });
    let repeated = found.repeated.first.iter().map(|(key, times)| json!({ "key": key, "times": times }));
    json!({
        "keys": found.keys,
        "withoutKey": found.null_keys,
        "alone": found.unmatched.count,
        "aloneKeys": unmatched.collect::<Vec<_>>(),
        "repeated": found.repeated.count,
        "repeatedKeys": repeated.collect::<Vec<_>>(),
    })
}
