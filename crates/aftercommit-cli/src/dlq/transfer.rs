//! `dlq export` and `dlq import`.

use std::cell::RefCell;
use std::pin::pin;

use aftercommit::admin::Operation;
use aftercommit::inbox::driver::dead_letters::{Detail, End, Imported};
use aftercommit_diagnostics::command::CommandError;
use futures_util::TryStreamExt as _;
use serde_json::json;

use super::end::{Scan, missing};
use super::inspect::browse;
use super::target::Target;
use super::{failed, store_failed};
use crate::args::TransferArgs;
use crate::database::Purpose;
use crate::{audit, exit, output};

pub(super) async fn export(args: &TransferArgs, target: &Target<'_>) -> Result<u8, CommandError> {
    let (filter, mut count) = (args.filter(), 0_usize);
    let mut print = |detail: Detail| {
        output::out(json!(detail));
        count += 1;
    };
    let scan = if target.is_database {
        let query = target.query(filter);
        let exported = target.with_admin(Purpose::Operator, async |admin| {
            let mut details = pin!(admin.failures().export(&query).map_err(store_failed));
            while output::is_open()
                && let Some(detail) = target.wait_for_database(details.try_next()).await?
            {
                print(detail);
            }
            Ok(())
        });
        exported.await?;
        Scan::of_database(query.limit == Some(count))
    } else {
        browse(target, &filter, print).await?
    };
    if output::is_open() {
        output::err(format!("exported {}; {}", target.count(count as u64), scan.note(target)));
    }
    Ok(if scan.end == Some(End::Full) { exit::FAILED } else { exit::OK })
}

pub(super) async fn import(args: &TransferArgs, target: &Target<'_>) -> Result<u8, CommandError> {
    if args.letters.connection.config.is_some() && !target.is_database {
        let what = "this consumer keeps its failures at the broker, and would not handle imported ones; set failures = \"database\" in its config file first";
        return Err(CommandError::Usage(what.to_owned()));
    }
    let latest = RefCell::new(Imported::default());
    let progress = output::Progress::new();
    // As for a consumer, an acknowledgement follows each commit.
    let imported = target.with_admin(Purpose::Service, async |admin| {
        let (letters, filter) = (target.open_broker().await?, args.filter());
        let recording =
            audit::record(&admin, &Operation::Import(&target.query(filter.clone())), false, target.stop)
                .await?;
        let on_batch = |totals: &Imported| {
            recording.set_changed(totals.imported);
            latest.replace(totals.clone());
            progress.report(|| format!("imported {}", totals.imported));
        };
        Ok(recording.run(admin.failures().import(&letters, &filter, target.stop, on_batch)).await)
    });
    Ok(match imported.await? {
        Ok(totals) => report(target, &totals, totals.end.is_none().then_some(&CommandError::Interrupted)),
        Err(error) => report(target, &latest.take(), Some(&failed(error))),
    })
}

/// Prints an import's result, and returns the exit code.
fn report(target: &Target<'_>, totals: &Imported, error: Option<&CommandError>) -> u8 {
    let Imported { imported, duplicates, end, complete, .. } = *totals;
    let missing = (error.is_none() && target.args.selects_one() && imported + duplicates == 0)
        .then_some(missing(complete));
    let code = error.map_or(
        if missing.is_some() || end == Some(End::Full) { exit::FAILED } else { exit::OK },
        exit::code,
    );
    if target.args.json {
        output::out(exit::with_result(json!(totals), error, missing, code));
    } else {
        output::out(format!("imported {imported}, already in the database {duplicates}"));
        missing.into_iter().for_each(output::err);
        output::err(Scan { end, complete }.reason(target.args));
    }
    error.map_or(code, |error| exit::print_error(error, &[]))
}
