//! `outbox list`, `outbox show` and `outbox stats`.

use aftercommit::outbox::OutboxAdmin;
use aftercommit::outbox::admin::{Filter, Group, Status};
use serde_json::{Value, json};
use tokio_util::sync::CancellationToken;

use super::{NOT_FOUND, failed, format, unless_stopped};
use crate::args::format_age;
use crate::args::outbox::{ListArgs, ShowArgs, StatsArgs};
use crate::error::CliError;
use crate::table::aligned;
use crate::{exit, message, output, shell};

pub(super) async fn list(
    args: &ListArgs,
    filter: &Filter,
    outbox: &dyn OutboxAdmin,
    stop: &CancellationToken,
) -> Result<u8, CliError> {
    // One more shows whether the list is complete.
    let limit = args.limit.saturating_add(1);
    let list = if args.scheduled { outbox.list_scheduled(filter, limit) } else { outbox.list(filter, limit) };
    let query = async { list.await.map_err(failed) };
    let mut entries = unless_stopped(stop, query).await?;
    let is_truncated = entries.len() > args.limit;
    entries.truncate(args.limit);
    if args.events.json {
        let all: Vec<_> = entries.iter().map(format::object).collect();
        output::out(json!({ "events": all, "end": is_truncated.then_some("limit") }));
        return Ok(exit::OK);
    }
    if !entries.is_empty() {
        format::table(&entries).iter().for_each(output::out);
    }
    let end = if is_truncated { "; stopped at the limit (--limit)" } else { "" };
    output::err(format!("{}{end}", summary(entries.len(), is_truncated || args.scheduled, filter)));
    if entries.iter().any(|entry| entry.status == Status::Failed) {
        let store = &args.events.store;
        let (retry, discard) = (shell::outbox(store, "retry"), shell::outbox(store, "discard"));
        output::err(format!(
            "fix the cause, then run {retry} with --id or --all to publish the failed events; {discard} deletes them"
        ));
    }
    Ok(exit::OK)
}

fn summary(events: usize, is_partial: bool, filter: &Filter) -> String {
    match events {
        0 if is_partial => "0 events".to_owned(),
        0 if *filter == Filter::default() => "no unpublished events".to_owned(),
        0 => "no matching events".to_owned(),
        1 => "1 event".to_owned(),
        more => format!("{more} events"),
    }
}

pub(super) async fn show(
    args: &ShowArgs,
    outbox: &dyn OutboxAdmin,
    stop: &CancellationToken,
) -> Result<u8, CliError> {
    let query = async { outbox.show(&args.id).await.map_err(failed) };
    let Some((entry, message)) = unless_stopped(stop, query).await? else {
        const CAUSES: &str = "it may be scheduled (see `outbox list --scheduled`), or published and deleted after its retention, or its transaction \
             was rolled back";
        output::err(format!("{NOT_FOUND}: {CAUSES}"));
        if args.events.json {
            output::out(exit::error_object(NOT_FOUND, Some(CAUSES), exit::FAILED));
        }
        return Ok(exit::FAILED);
    };
    if args.raw {
        message::raw(&message);
    } else if args.events.json {
        let mut object = format::object(&entry);
        message::add(&message, |_| true, &mut object);
        output::out(object);
    } else {
        message::print(format::fields(&entry), &message, |_| true);
    }
    Ok(exit::OK)
}

pub(super) async fn stats(
    args: &StatsArgs,
    filter: &Filter,
    outbox: &dyn OutboxAdmin,
    stop: &CancellationToken,
) -> Result<u8, CliError> {
    let groups = unless_stopped(stop, async { outbox.stats(filter).await.map_err(failed) }).await?;
    if args.events.json {
        output::out(json!({ "groups": groups.iter().map(object).collect::<Vec<_>>() }));
        return Ok(exit::OK);
    }
    if groups.is_empty() {
        output::err(summary(0, false, filter));
        return Ok(exit::OK);
    }
    let head = ["DESTINATION", "STATUS", "EVENTS", "OLDEST", "MAX ATTEMPTS", "AGGREGATES BEHIND"];
    let row = |group: &Group| {
        [
            format::destination_name(&group.destination),
            group.status.as_str().to_owned(),
            group.events.to_string(),
            format_age(group.oldest),
            group.attempts.to_string(),
            group.holds_up.to_string(),
        ]
    };
    aligned(head, groups.iter().map(row)).iter().for_each(output::out);
    if groups.iter().any(|group| group.status == Status::Failed) {
        let list = shell::outbox(&args.events.store, "list --status failed");
        output::err(format!("{list} shows the errors"));
    }
    Ok(exit::OK)
}

fn object(group: &Group) -> Value {
    json!({
        "destination": group.destination,
        "status": group.status.as_str(),
        "events": group.events,
        "oldestSeconds": group.oldest.as_secs(),
        "mostAttempts": group.attempts,
        "aggregatesBehind": group.holds_up,
    })
}
