//! `inbox list` and `inbox show`.

use aftercommit::core::dead_letter::readable;
use aftercommit::inbox::InboxAdmin;
use aftercommit::inbox::admin::{Entry, Filter, State};
use serde_json::{Value, json};
use tokio_util::sync::CancellationToken;

use super::{printable, read};
use crate::args::inbox::{ListArgs, ShowArgs};
use crate::error::CliError;
use crate::table::{MAX_CELL, aligned, at, or_dash, to_the_second};
use crate::{exit, output};

pub(super) async fn list(
    args: &ListArgs,
    inbox: &dyn InboxAdmin,
    stop: &CancellationToken,
) -> Result<u8, CliError> {
    let mut filter = Filter::default();
    filter.consumer = args.records.consumer().map(str::to_owned);
    (filter.state, filter.older_than, filter.newer_than) =
        (args.state.map(Into::into), args.older_than, args.newer_than);
    // One more shows whether the list is complete.
    let mut entries = read(stop, inbox.list(&filter, args.limit.saturating_add(1))).await?;
    let is_truncated = entries.len() > args.limit;
    entries.truncate(args.limit);
    if args.records.json {
        output::out(
            json!({ "messages": Value::from_iter(entries.iter().map(object)), "end": is_truncated.then_some("limit") }),
        );
        return Ok(exit::OK);
    }
    let row = |entry: &Entry| {
        [
            printable(&entry.consumer),
            printable(&entry.id),
            entry.state.as_str().to_owned(),
            or_dash(to_the_second(entry.at)),
            entry.failures.to_string(),
            or_dash(entry.last_error.as_deref().map(|error| readable(error, MAX_CELL))),
        ]
    };
    if !entries.is_empty() {
        let head = ["CONSUMER", "ID", "STATE", "SINCE", "FAILURES", "LAST ERROR"];
        aligned(head, entries.iter().map(row)).iter().for_each(output::out);
    }
    let plural = if entries.len() == 1 { "" } else { "s" };
    let more = if is_truncated { "; there are more (--limit)" } else { "" };
    output::err(format!("{} message{plural}{more}", entries.len()));
    Ok(exit::OK)
}

pub(super) async fn show(
    args: &ShowArgs,
    inbox: &dyn InboxAdmin,
    stop: &CancellationToken,
) -> Result<u8, CliError> {
    let mut filter = Filter::default();
    (filter.consumer, filter.id) = (args.records.consumer().map(str::to_owned), Some(args.id.clone()));
    let entries = read(stop, inbox.list(&filter, usize::MAX)).await?;
    if entries.is_empty() {
        const NOT_FOUND: &str = "message not found in the inbox";
        const CAUSES: &str = "it was not handled yet, was dead-lettered (`aftercommit dlq show`), or was pruned (`aftercommit inbox stats`)";
        output::err(format!("{NOT_FOUND}: {CAUSES}"));
        if args.records.json {
            output::out(exit::error_object(NOT_FOUND, Some(CAUSES), exit::FAILED));
        }
        return Ok(exit::FAILED);
    }
    if args.records.json {
        output::out(json!({ "messages": Value::from_iter(entries.iter().map(object)) }));
    } else {
        output::out(entries.iter().map(details).collect::<Vec<_>>().join("\n\n"));
    }
    Ok(exit::OK)
}

fn details(entry: &Entry) -> String {
    let (meaning, since) = match entry.state {
        State::Done => ("handled; a redelivery is skipped", "handled at"),
        State::Processing => ("a handler is running under a live lease", "leased at"),
        State::Archived => ("handled and pruned; a redelivery is handled again", "handled at"),
        _ if entry.holder.is_some() => ("its lease expired; the next delivery takes over", "leased at"),
        _ => ("attempted; it awaits redelivery or was dead-lettered", "attempted at"),
    };
    let count = |count: u32| (count > 0).then(|| count.to_string());
    let fields = [
        ("consumer", Some(entry.consumer.clone())),
        ("message id", Some(entry.id.clone())),
        ("state", Some(format!("{}: {meaning}", entry.state.as_str()))),
        (since, at(entry.at)),
        ("leases", entry.leases.and_then(count)),
        ("holder", entry.holder.clone()),
        ("lease expires", at(entry.lease_expires_at)),
        ("taken over from", entry.taken_from.clone()),
        ("failures", count(entry.failures)),
        ("open starts", count(entry.starts)),
        ("first failed at", at(entry.first_failed_at)),
        ("last failed at", at(entry.last_failed_at)),
        ("last error", entry.last_error.clone()),
    ];
    let lines =
        fields.into_iter().filter_map(|(name, value)| Some(format!("{name:16} {}", printable(&value?))));
    lines.collect::<Vec<_>>().join("\n")
}

fn object(entry: &Entry) -> Value {
    json!({
        "consumer": entry.consumer,
        "messageId": entry.id,
        "state": entry.state.as_str(),
        "since": at(entry.at),
        "leases": entry.leases,
        "holder": entry.holder,
        "leaseExpiresAt": at(entry.lease_expires_at),
        "takenOverFrom": entry.taken_from,
        "failures": entry.failures,
        "openStarts": entry.starts,
        "firstFailedAt": at(entry.first_failed_at),
        "lastFailedAt": at(entry.last_failed_at),
        "lastError": entry.last_error,
    })
}
