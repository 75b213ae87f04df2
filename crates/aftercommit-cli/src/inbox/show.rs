//! `inbox show`.

use aftercommit::admin::Admin;
use aftercommit::inbox::dead_letters;
use aftercommit::inbox::driver::admin::{InboxEntry, State};
use aftercommit::inbox::driver::dead_letters::Detail;
use aftercommit_diagnostics::command::CommandError;
use serde_json::{Value, json};
use tokio_util::sync::CancellationToken;

use super::{entries, read};
use crate::args::inbox::ShowArgs;
use crate::dlq::format::history_fields;
use crate::table::{at, printable};
use crate::{exit, output};

pub(super) async fn run(
    args: &ShowArgs,
    admin: &Admin,
    stop: &CancellationToken,
) -> Result<u8, CommandError> {
    let (consumer, id) = (args.records.consumer(), args.id());
    // In this order, so that a message that is handled in between is found.
    let rows = read(stop, admin.stored_messages(consumer, id)).await?;
    let entries = read(stop, admin.inbox_entries(consumer, id)).await?;
    let messages = combine(entries, rows, args.id());
    if messages.is_empty() {
        const NOT_FOUND: &str = "message not found in the inbox";
        let causes = "it was not handled yet, was discarded (`aftercommit audit --id ID`) or pruned (`aftercommit inbox stats`), or is an old dead letter at the broker (`aftercommit dlq show`)";
        output::err(format!("{NOT_FOUND}: {causes}"));
        if args.records.json {
            output::out(exit::error_object(NOT_FOUND, Some(causes), exit::FAILED));
        }
        return Ok(exit::FAILED);
    }
    if args.records.json {
        output::out(json!({ "messages": Value::from_iter(messages.iter().map(object)) }));
    } else {
        output::out(messages.iter().map(details).collect::<Vec<_>>().join("\n\n"));
    }
    Ok(exit::OK)
}

/// Assigns each row to its consumer's entry. A message that was imported, or has not run yet, has no entry of its own.
fn combine(entries: Vec<InboxEntry>, rows: Vec<Detail>, id: &str) -> Vec<(InboxEntry, Vec<Detail>)> {
    let mut messages = Vec::from_iter(entries.into_iter().map(|entry| (entry, Vec::new())));
    for row in rows {
        let letter = &row.entry.letter;
        let consumer = letter.consumer.clone().unwrap_or_default();
        if let Some((_, rows)) = messages
            .iter_mut()
            .find(|(entry, _)| entry.consumer == consumer && entry.state != State::Archived)
        {
            rows.push(row);
            continue;
        }
        let mut entry = InboxEntry::default();
        (entry.consumer, entry.id, entry.state) = (consumer, id.to_owned(), State::Unfinished);
        (entry.at, entry.last_error) = (letter.last_failed_at, letter.error.clone());
        (entry.first_failed_at, entry.last_failed_at) = (letter.first_failed_at, letter.last_failed_at);
        messages.push((entry, vec![row]));
    }
    messages
}

fn details((entry, rows): &(InboxEntry, Vec<Detail>)) -> String {
    let (meaning, since) = match entry.state {
        State::Done => ("handled; a redelivery is skipped", "handled at"),
        State::Processing => ("a handler is running under a live lease", "leased at"),
        State::Archived => ("handled and pruned; a redelivery is handled again", "handled at"),
        _ if !rows.is_empty() => ("it is stored in the database", "attempted at"),
        _ if entry.holder.is_some() => ("its lease expired; the next delivery takes over", "leased at"),
        _ if entry.is_dead_lettered() => ("it was dead-lettered (`aftercommit dlq show`)", "attempted at"),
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
    let fields = fields
        .into_iter()
        .filter_map(|(name, value)| Some((name, value?)))
        .chain(rows.iter().flat_map(row_fields));
    fields.map(|(name, value)| format!("{name:16} {}", printable(&value))).collect::<Vec<_>>().join("\n")
}

fn row_fields(Detail { entry, history, .. }: &Detail) -> impl Iterator<Item = (&'static str, String)> {
    let meaning = match entry.state {
        dead_letters::State::Dead => "a dead letter, until it is replayed or discarded (`aftercommit dlq`)",
        dead_letters::State::Retrying => "it runs again when it is due",
        dead_letters::State::Early => "it waits for an earlier event of its aggregate",
        _ => "it runs after the earlier messages of its key",
    };
    let fields = [
        ("stored as", Some(format!("{}: {meaning}", entry.state.as_str()))),
        ("source", Some(entry.source.clone())),
        ("key", entry.letter.key.as_deref().map(|key| String::from_utf8_lossy(key).into_owned())),
        ("position", entry.letter.position.clone()),
        ("stored at", at(entry.stored_at)),
        ("due at", at(entry.due_at)),
    ];
    fields.into_iter().filter_map(|(name, value)| Some((name, value?))).chain(history_fields(history))
}

fn object((entry, rows): &(InboxEntry, Vec<Detail>)) -> Value {
    let row = |row: &Detail| {
        let mut object = json!(row.entry);
        object["history"] = json!(row.history);
        object
    };
    let mut object = entries::object(entry);
    object["stored"] = rows.iter().map(row).collect();
    if !rows.is_empty() {
        object["deadLettered"] = rows.iter().any(|row| row.entry.state == dead_letters::State::Dead).into();
    }
    object
}
