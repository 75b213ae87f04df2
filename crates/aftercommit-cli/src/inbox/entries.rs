//! `inbox list`.

use aftercommit::core::driver::dead_letter::readable;
use aftercommit::inbox::driver::InboxAdmin;
use aftercommit::inbox::driver::admin::{InboxEntry, InboxFilter};
use aftercommit_diagnostics::command::CommandError;
use serde_json::{Value, json};
use tokio_util::sync::CancellationToken;

use super::read;
use crate::args::inbox::ListArgs;
use crate::table::{MAX_CELL, at, counted, or_dash, print_table, printable, to_the_second};
use crate::{exit, output};

pub(super) async fn list(
    args: &ListArgs,
    inbox: &dyn InboxAdmin,
    stop: &CancellationToken,
) -> Result<u8, CommandError> {
    let mut filter = InboxFilter::default();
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
    let row = |entry: &InboxEntry| {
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
        print_table(head, entries.iter().map(row));
    }
    let more = if is_truncated { "; there are more (--limit)" } else { "" };
    output::err(format!("{}{more}", counted(entries.len(), "message")));
    Ok(exit::OK)
}

pub(super) fn object(entry: &InboxEntry) -> Value {
    json!({
        "consumer": entry.consumer,
        "messageId": entry.id,
        "state": entry.state.as_str(),
        "deadLettered": entry.is_dead_lettered(),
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
