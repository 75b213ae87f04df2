//! `outbox list`, `outbox show` and `outbox stats`.

use aftercommit::core::StoreError;
use aftercommit::outbox::OutboxAdmin;
use aftercommit::outbox::admin::{Group, OutboxEntry, OutboxFilter, Status};
use aftercommit_diagnostics::command::CommandError;
use serde_json::{Value, json};
use tokio_util::sync::CancellationToken;

use super::scheduled::{Found, find};
use super::{NOT_FOUND, failed, format};
use crate::args::format_age;
use crate::args::outbox::{ListArgs, ShowArgs, StatsArgs};
use crate::interrupt::unless_stopped;
use crate::table::{counted, print_table};
use crate::{exit, message, output, shell};

async fn read<T>(
    stop: &CancellationToken,
    query: impl Future<Output = Result<T, StoreError>>,
) -> Result<T, CommandError> {
    unless_stopped(stop, "the database", async { query.await.map_err(failed) }).await
}

pub(super) async fn list(
    args: &ListArgs,
    filter: &OutboxFilter,
    outbox: &dyn OutboxAdmin,
    stop: &CancellationToken,
) -> Result<u8, CommandError> {
    // One more shows whether the list is complete.
    let limit = args.limit.saturating_add(1);
    let list = if args.scheduled { outbox.list_scheduled(filter, limit) } else { outbox.list(filter, limit) };
    let mut entries = read(stop, list).await?;
    let end = truncate(&mut entries, args.limit);
    let room = args.limit - entries.len();
    let mut scheduled = Vec::new();
    if !args.scheduled && filter.status.is_none() {
        scheduled = read(stop, outbox.list_scheduled(filter, room.saturating_add(1))).await?;
    }
    let scheduled_end = truncate(&mut scheduled, room);
    if args.events.json {
        // Separate keys, because a script may discard the `events`, or wait until there are none.
        let objects = |entries: &[OutboxEntry]| Value::from_iter(entries.iter().map(format::object));
        output::out(json!({
            "events": objects(&entries),
            "end": end,
            "scheduledEvents": objects(&scheduled),
            "scheduledEnd": scheduled_end,
        }));
        return Ok(exit::OK);
    }
    let scheduled = if args.scheduled { std::mem::take(&mut entries) } else { scheduled };
    let (count, is_truncated) = (entries.len() + scheduled.len(), end.or(scheduled_end).is_some());
    if count > 0 {
        format::table(&entries, &scheduled).iter().for_each(output::out);
    }
    let end = if is_truncated { "; stopped at the limit (--limit)" } else { "" };
    output::err(format!("{}{end}", summary(count, is_truncated || args.scheduled, filter)));
    if entries.iter().any(|entry| entry.status == Status::Failed) {
        let store = &args.events.store;
        let (retry, discard) = (shell::outbox(store, "retry"), shell::outbox(store, "discard"));
        output::err(format!(
            "fix the cause, then run {retry} with --id or --all to publish the failed events; {discard} deletes them"
        ));
    }
    Ok(exit::OK)
}

/// Returns why the list ends, if there were more.
fn truncate(entries: &mut Vec<OutboxEntry>, limit: usize) -> Option<&'static str> {
    let end = (entries.len() > limit).then_some("limit");
    entries.truncate(limit);
    end
}

fn summary(events: usize, is_partial: bool, filter: &OutboxFilter) -> String {
    match events {
        0 if is_partial => "0 events".to_owned(),
        0 if *filter == OutboxFilter::default() => "no unpublished events".to_owned(),
        0 => "no matching events".to_owned(),
        _ => counted(events, "event"),
    }
}

pub(super) async fn show(
    args: &ShowArgs,
    outbox: &dyn OutboxAdmin,
    stop: &CancellationToken,
) -> Result<u8, CommandError> {
    let Some(Found { entry, message, is_scheduled }) = read(stop, find(outbox, &args.id)).await? else {
        const CAUSES: &str = "it was published and deleted after its retention, or discarded or cancelled (see `aftercommit audit --id ID`), \
             or its transaction was rolled back";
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
        object["scheduled"] = is_scheduled.into();
        message::add(&message, |_| true, &mut object);
        output::out(object);
    } else {
        message::print(format::fields(&entry, is_scheduled), &message, |_| true);
    }
    Ok(exit::OK)
}

pub(super) async fn stats(
    args: &StatsArgs,
    filter: &OutboxFilter,
    outbox: &dyn OutboxAdmin,
    stop: &CancellationToken,
) -> Result<u8, CommandError> {
    let groups = read(stop, outbox.stats(filter)).await?;
    let scheduled = match filter.status {
        Some(_) => Vec::new(),
        None => read(stop, outbox.scheduled_stats(filter)).await?,
    };
    if args.events.json {
        let objects = |groups: &[Group]| Value::from_iter(groups.iter().map(object));
        output::out(json!({ "groups": objects(&groups), "scheduledGroups": objects(&scheduled) }));
        return Ok(exit::OK);
    }
    if groups.is_empty() && scheduled.is_empty() {
        output::err(summary(0, false, filter));
        return Ok(exit::OK);
    }
    let head = ["DESTINATION", "STATUS", "EVENTS", "OLDEST", "MAX ATTEMPTS", "AGGREGATES BEHIND"];
    let row = |group: &Group, is_scheduled| {
        [
            format::destination_name(&group.destination),
            format::status(group.status, is_scheduled),
            group.events.to_string(),
            format_age(group.oldest),
            group.attempts.to_string(),
            group.holds_up.to_string(),
        ]
    };
    let rows = groups.iter().map(|it| row(it, false)).chain(scheduled.iter().map(|it| row(it, true)));
    print_table(head, rows);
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
