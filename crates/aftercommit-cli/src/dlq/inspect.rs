//! `dlq list` and `dlq show`.

use aftercommit::admin::Admin;
use aftercommit::core::StoreError;
use aftercommit::core::driver::dead_letter::HEADER_PREFIX;
use aftercommit::inbox::dead_letters::{DeadLetterFilter, StoredFailures};
use aftercommit::inbox::driver::dead_letters::Detail;
use aftercommit_diagnostics::command::CommandError;
use serde_json::json;

use super::end::{self, Scan};
use super::target::Target;
use super::{failed, format, store_failed};
use crate::args::{ListArgs, ShowArgs};
use crate::database::Purpose;
use crate::{exit, message, output};

pub(super) async fn list(args: &ListArgs, target: &Target<'_>) -> Result<u8, CommandError> {
    let filter = args.letters.filter().limit(args.limit);
    let (mut entries, mut next) = (Vec::new(), None);
    let scan = if target.is_database {
        let page =
            query(target, async |failures| failures.list(&target.query(filter), args.after).await).await?;
        (entries, next) = (page.letters, page.next);
        Scan::of_database(next.is_some())
    } else if args.after.is_some() {
        return Err(CommandError::Usage(
            "a broker's queue has no pages; omit --after, and raise --limit".to_owned(),
        ));
    } else {
        browse(target, &filter, |detail| entries.push(detail.entry)).await?
    };
    if args.letters.json {
        output::out(scan.add_to(json!({ "letters": entries, "next": next }), target));
        return Ok(exit::OK);
    }
    if !entries.is_empty() {
        format::table(&entries, target.consumer().is_none()).iter().for_each(output::out);
    }
    output::err(format!("{}; {}", target.count(entries.len() as u64), scan.note(target)));
    if let Some(next) = next {
        output::err(format!("for the next page, pass --after {next}"));
    }
    Ok(exit::OK)
}

pub(super) async fn show(args: &ShowArgs, target: &Target<'_>) -> Result<u8, CommandError> {
    let (filter, mut found) = (args.letters.filter().limit(1), None);
    let scan = if target.is_database {
        found = query(target, async |failures| failures.show(&target.query(filter)).await).await?;
        Scan::of_database(false)
    } else {
        browse(target, &filter, |detail| found = Some(detail)).await?
    };
    let Some(detail) = found else {
        let (missing, note) = (end::missing(scan.complete), scan.note(target));
        output::err(format!("{missing}; {note}"));
        if args.letters.json {
            output::out(scan.add_to(exit::error_object(missing, Some(&note), exit::FAILED), target));
        }
        return Ok(exit::FAILED);
    };
    if args.raw {
        message::raw(&detail.message);
    } else if args.letters.json {
        output::out(object(&detail, target));
    } else {
        message::print(format::fields(&detail), &detail.message, is_producer_header);
    }
    Ok(exit::OK)
}

/// Reads from the database.
pub(super) async fn query<T>(
    target: &Target<'_>,
    read: impl AsyncFnOnce(StoredFailures) -> Result<T, StoreError>,
) -> Result<T, CommandError> {
    let read = async |admin: Admin| {
        target.wait_for_database(async { read(admin.failures().clone()).await.map_err(store_failed) }).await
    };
    target.with_admin(Purpose::Operator, read).await
}

/// Calls `visit` for each matching dead letter at the broker.
pub(super) async fn browse(
    target: &Target<'_>,
    filter: &DeadLetterFilter,
    mut visit: impl FnMut(Detail),
) -> Result<Scan, CommandError> {
    let letters = target.open_broker().await?;
    let mut browsing = target.wait_for_broker(async { letters.browse(filter).await.map_err(failed) }).await?;
    let read = async {
        while output::is_open()
            && let Some(seen) = browsing.next().await.map_err(failed)?
        {
            visit(Detail::of(seen, target.source().unwrap_or_default()));
        }
        Ok(())
    };
    let read = target.wait_for_broker(read).await;
    let scan = Scan { end: browsing.end(), complete: browsing.is_complete() };
    // After an explicit close, the broker releases the dead letters to the next reader immediately.
    let closed = browsing.close().await.map_err(failed);
    read.and(closed).map(|()| scan)
}

/// Excludes the diagnostic headers, which are shown as fields.
fn is_producer_header(name: &str) -> bool {
    !name.starts_with(HEADER_PREFIX)
}

fn object(detail: &Detail, target: &Target<'_>) -> serde_json::Value {
    let mut object = json!(detail.entry);
    message::add(&detail.message, is_producer_header, &mut object);
    // That has replaced a binary key with its lossy text.
    object["keyForm"] = detail.message.key.as_ref().map(|_| "text").into();
    object["history"] = json!(detail.history);
    object["storage"] = target.storage().into();
    object
}
