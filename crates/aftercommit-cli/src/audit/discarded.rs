//! `audit --change`.

use aftercommit::inbox::driver::audit::{AuditEntry, AuditFilter, Discarded, Status};
use aftercommit::inbox::driver::control::ConsumerControl;
use aftercommit_diagnostics::command::CommandError;
use serde_json::json;

use crate::args::AuditArgs;
use crate::inbox::error::failed;
use crate::table::{or_dash, print_table, printable};
use crate::{exit, output};

pub(super) async fn list(
    control: &dyn ConsumerControl,
    change: i64,
    args: &AuditArgs,
) -> Result<u8, CommandError> {
    let mut filter = AuditFilter::default();
    filter.through = Some(change);
    let Some(entry) = control.changes(&filter, 1).await.map_err(failed)?.pop().filter(|it| it.id == change)
    else {
        let (missing, advice) =
            (format!("change {change} not found"), "`aftercommit audit` lists the numbers");
        output::err(format!("{missing}; {advice}"));
        if args.json {
            output::out(exit::error_object(&missing, Some(advice), exit::FAILED));
        }
        return Ok(exit::FAILED);
    };
    // One more shows whether there is another page.
    let after = args.after.unwrap_or(0);
    let mut messages =
        control.discarded(change, after, args.limit.saturating_add(1)).await.map_err(failed)?;
    let has_more = messages.len() > args.limit;
    messages.truncate(args.limit);
    let next = has_more.then(|| messages.last().map_or(after, |last| last.number));
    if args.json {
        output::out(json!({ "change": entry, "messages": messages, "next": next }));
    } else {
        print(&entry, &messages, next);
    }
    Ok(exit::OK)
}

fn print(AuditEntry { id, change, progress, .. }: &AuditEntry, messages: &[Discarded], next: Option<u64>) {
    let (status, changed) = (progress.status.as_str(), progress.changed);
    output::err(printable(&format!(
        "change {id} by {}, {status}, changed {changed}: {} {}",
        change.operator, change.action, change.target
    )));
    if !progress.note.is_empty() {
        output::err(printable(&progress.note));
    }
    if messages.is_empty() && next.is_none() {
        return output::err("no discarded messages are recorded");
    }
    let row = |it: &Discarded| {
        [&it.message_id, &it.consumer, &it.origin].map(|text| or_dash(text.as_deref().map(printable)))
    };
    print_table(["ID", "CONSUMER", "ORIGIN"], messages.iter().map(row));
    if progress.status != Status::Done {
        output::err("the change has not run to its end, so the last of its messages may still exist");
    }
    if let Some(next) = next {
        output::err(format!("for the next page, pass --after {next}, or raise --limit"));
    }
}
