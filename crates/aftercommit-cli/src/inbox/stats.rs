//! `inbox stats`.

use aftercommit::inbox::driver::InboxAdmin;
use aftercommit::inbox::driver::admin::Summary;
use aftercommit_diagnostics::command::CommandError;
use serde_json::{Value, json};
use time::OffsetDateTime;
use tokio_util::sync::CancellationToken;

use super::read;
use crate::args::inbox::RecordsArgs;
use crate::args::{format_age, format_duration};
use crate::table::{at, or_dash, print_table, printable, to_the_second};
use crate::{exit, output};

const HEAD: [&str; 9] = [
    "CONSUMER",
    "DONE",
    "PROCESSING",
    "UNFINISHED",
    "ARCHIVED",
    "OLDEST",
    "RETENTION",
    "CAUGHT UP",
    "PRUNED THROUGH",
];

pub(super) async fn run(
    args: &RecordsArgs,
    inbox: &dyn InboxAdmin,
    stop: &CancellationToken,
) -> Result<u8, CommandError> {
    let summaries = read(stop, inbox.stats(args.consumer())).await?;
    if args.json {
        output::out(json!({ "consumers": Value::from_iter(summaries.iter().map(object)) }));
    } else if summaries.is_empty() {
        output::err("no inbox records");
    } else {
        print_table(HEAD, summaries.iter().map(row));
        print_sources(&summaries);
    }
    Ok(exit::OK)
}

fn print_sources(summaries: &[Summary]) {
    let rows = Vec::from_iter(summaries.iter().flat_map(|summary| {
        summary.sources.iter().map(|source| {
            let through = to_the_second(source.consumed_through).unwrap_or_else(|| "unknown".to_owned());
            let state = if source.is_active { "active" } else { "stopped" };
            [&*summary.consumer, &source.source, &source.broker, state, &through].map(printable)
        })
    }));
    if !rows.is_empty() {
        output::out("");
        print_table(["CONSUMER", "SOURCE", "BROKER", "STATE", "CONSUMED THROUGH"], rows.into_iter());
    }
}

fn row(summary: &Summary) -> [String; HEAD.len()] {
    let age = |time: OffsetDateTime| format_age((summary.now - time).try_into().unwrap_or_default());
    let ago = |time: Option<OffsetDateTime>| or_dash(time.map(|time| format!("{} ago", age(time))));
    [
        printable(&summary.consumer),
        summary.done.to_string(),
        summary.processing.to_string(),
        summary.unfinished.to_string(),
        summary.archived.to_string(),
        ago(summary.oldest),
        or_dash(summary.retention.map(format_duration)),
        ago(summary.caught_up_at),
        or_dash(to_the_second(summary.pruned_through)),
    ]
}

fn object(summary: &Summary) -> Value {
    let sources = summary.sources.iter().map(|source| {
        json!({
            "source": source.source,
            "broker": source.broker,
            "active": source.is_active,
            "consumedThrough": at(source.consumed_through),
        })
    });
    json!({
        "consumer": summary.consumer,
        "done": summary.done,
        "processing": summary.processing,
        "unfinished": summary.unfinished,
        "archived": summary.archived,
        "oldestAt": at(summary.oldest),
        "newestAt": at(summary.newest),
        "retentionSeconds": summary.retention.map(|retention| retention.as_secs()),
        "archives": summary.archives,
        "caughtUpAt": at(summary.caught_up_at),
        "prunedThrough": at(summary.pruned_through),
        "sources": Value::from_iter(sources),
    })
}
