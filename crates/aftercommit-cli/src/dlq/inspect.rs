//! `dlq list` and `dlq show`.

use aftercommit::core::dead_letter::HEADER_PREFIX;
use aftercommit::inbox::letters::{Browsing, End, Filter, Letter, Seen};
use serde_json::json;
use tokio_util::sync::CancellationToken;

use super::{end, failed, format, open, unless_stopped};
use crate::args::{LettersArgs, ListArgs, ShowArgs};
use crate::error::CliError;
use crate::{exit, message, output};

pub(super) async fn list(args: &ListArgs, stop: &CancellationToken) -> Result<u8, CliError> {
    let filter = args.letters.filter().limit(args.limit);
    let mut letters = Vec::new();
    let (end, complete) = browse(&args.letters, &filter, stop, |seen| letters.push(seen.letter)).await?;
    if args.letters.json {
        let all: Vec<_> = letters.iter().map(format::object).collect();
        output::out(json!({ "letters": all, "end": end, "complete": complete }));
        return Ok(exit::OK);
    }
    if !letters.is_empty() {
        format::table(&letters).iter().for_each(output::out);
    }
    output::err(format!("{}; {}", summary(&letters), end::note(end, complete, &args.letters)));
    Ok(exit::OK)
}

fn summary(letters: &[Letter]) -> String {
    match letters.len() {
        0 => "no dead letters".to_owned(),
        1 => "1 dead letter".to_owned(),
        more => format!("{more} dead letters"),
    }
}

pub(super) async fn show(args: &ShowArgs, stop: &CancellationToken) -> Result<u8, CliError> {
    let mut found = None;
    let (end, complete) =
        browse(&args.letters, &args.letters.filter().limit(1), stop, |seen| found = Some(seen)).await?;
    let Some(seen) = found else {
        let note = end::note(end, complete, &args.letters);
        let missing = end::missing(complete);
        output::err(format!("{missing}; {note}"));
        if args.letters.json {
            output::out(exit::error_object(missing, Some(&note), exit::FAILED));
        }
        return Ok(exit::FAILED);
    };
    if args.raw {
        message::raw(&seen.message);
    } else if args.letters.json {
        output::out(object(&seen));
    } else {
        message::print(format::fields(&seen.letter), &seen.message, is_producer_header);
    }
    Ok(exit::OK)
}

/// Calls `visit` for each matching dead letter, and returns why the scan ended and whether it read all.
async fn browse(
    args: &LettersArgs,
    filter: &Filter,
    stop: &CancellationToken,
    mut visit: impl FnMut(Seen),
) -> Result<(Option<End>, bool), CliError> {
    let letters = unless_stopped(stop, open(args)).await?;
    let opened = unless_stopped(stop, async { letters.browse(filter).await.map_err(failed) }).await;
    let mut browsing = opened?;
    let read = unless_stopped(stop, read(&mut browsing, &mut visit)).await;
    let end = (browsing.end(), browsing.is_complete());
    // After an explicit close, the broker releases the dead letters to the next reader immediately.
    let closed = browsing.close().await.map_err(failed);
    read.and(closed).map(|()| end)
}

async fn read(browsing: &mut Browsing, visit: &mut impl FnMut(Seen)) -> Result<(), CliError> {
    while let Some(seen) = browsing.next().await.map_err(failed)? {
        visit(seen);
    }
    Ok(())
}

/// Excludes the diagnostic headers, which are shown as fields.
fn is_producer_header(name: &str) -> bool {
    !name.starts_with(HEADER_PREFIX)
}

fn object(seen: &Seen) -> serde_json::Value {
    let mut object = format::object(&seen.letter);
    message::add(&seen.message, is_producer_header, &mut object);
    object
}
