//! `dlq stats`.

use aftercommit::core::driver::dead_letter::readable;
use aftercommit::inbox::driver::dead_letters::{Backlog, Cause, Stats, StatsBuilder};
use aftercommit_diagnostics::command::CommandError;
use serde_json::json;

use super::end::Scan;
use super::inspect::browse;
use super::target::Target;
use super::{store_failed, unread};
use crate::args::StatsArgs;
use crate::database::Purpose;
use crate::table::{MAX_CELL, aligned, or_dash, to_the_second};
use crate::{exit, output};

pub(super) async fn run(args: &StatsArgs, target: &Target<'_>) -> Result<u8, CommandError> {
    let (filter, limit) = (args.letters.filter(), args.limit.get());
    let mut unread = Vec::new();
    let (stats, scan) = if target.is_database {
        let selected = target.query(filter.limit(limit));
        let stats = target.with_admin(Purpose::Operator, async |admin| {
            unread = unread::find(&admin, target).await?;
            target
                .wait_for_database(async { admin.failures().stats(&selected).await.map_err(store_failed) })
                .await
        });
        (stats.await?, Scan::of_database(false))
    } else {
        let mut stats = StatsBuilder::default();
        let scan = browse(target, &filter, |detail| {
            stats.add(target.consumer().unwrap_or_default(), &detail.entry.letter)
        })
        .await?;
        (stats.finish(limit), scan)
    };
    if args.letters.json {
        let mut object = scan.add_to(json!(stats), target);
        object["unreadSources"] = json!(unread);
        output::out(object);
        return Ok(exit::OK);
    }
    print(&stats);
    let omitted = match stats.total - stats.causes.iter().map(|cause| cause.count).sum::<u64>() {
        0 => String::new(),
        others => format!(", {others} of them with other causes (--limit)"),
    };
    output::err(format!("{}{omitted}; {}", target.count(stats.total), scan.note(target)));
    unread::warn(&unread);
    Ok(exit::OK)
}

fn print(Stats { causes, backlogs, .. }: &Stats) {
    let cause = |it: &Cause| {
        let text = it.example.as_deref().or(it.cause.as_deref()).map(|text| readable(text, 2 * MAX_CELL));
        [
            it.consumer.clone(),
            it.count.to_string(),
            or_dash(it.failure_class.clone()),
            or_dash(to_the_second(it.newest)),
            or_dash(text),
        ]
    };
    let backlog = |it: &Backlog| {
        let [waiting, retrying, early] = [it.waiting, it.retrying, it.early].map(|count| count.to_string());
        [it.consumer.clone(), it.source.clone(), waiting, retrying, early, format!("{}s", it.overdue_seconds)]
    };
    let tables = [
        aligned(["CONSUMER", "COUNT", "CLASS", "LAST FAILED", "EXAMPLE"], causes.iter().map(cause)),
        aligned(
            ["CONSUMER", "SOURCE", "WAITING", "RETRYING", "EARLY", "OVERDUE"],
            backlogs.iter().map(backlog),
        ),
    ];
    let with_rows =
        Vec::from_iter(tables.iter().filter(|lines| lines.len() > 1).map(|lines| lines.join("\n")));
    if !with_rows.is_empty() {
        output::out(with_rows.join("\n\n"));
    }
}
