//! The `erase` command.

use std::sync::Arc;

use aftercommit::Broker;
use aftercommit::admin::driver::{EraseError, Eraser, Erasure};
use aftercommit::admin::{Admin, Operation};
use aftercommit::inbox::driver::admin::Role;
use aftercommit_diagnostics::command::CommandError;
use serde_json::json;
use tokio_util::sync::CancellationToken;

use crate::args::EraseArgs;
use crate::config::broker_url;
use crate::database::{Access, DatabaseLabel, connect_to_broker};
use crate::inbox::error::failed;
use crate::interrupt::unless_stopped;
use crate::table::{counted, print_table};
use crate::{audit, exit, output};

const CONFIRM: &str =
    "let them be handled, or discard them, and run the command again; with --force, they are lost";

/// What no erasure reaches, each with its name in JSON.
const REMAINS: [(&str, &str); 4] = [
    ("ids", "message ids, aggregate ids and keys in the inbox records, the sequences and the audit log"),
    ("other-messages", "messages with another key or none, and the changes that a mirror has yet to apply"),
    ("in-flight", "a message that an instance has already received, which it stores again if it fails"),
    (
        "outside",
        "your own tables, other services' databases, logs, backups, and the database's files until it reuses their space",
    ),
];

const AT_BROKER: (&str, &str) =
    ("broker", "the broker's messages, retries and dead letters, until its retention deletes them");

const UNKNOWN_BROKER: (&str, &str) = (
    "broker",
    "the messages at a broker outside this database; if that is PostgreSQL or a queue file, pass --broker",
);

pub(crate) async fn run(args: &EraseArgs) -> Result<u8, CommandError> {
    let (url, config) = args.target.connection.resolve()?;
    let given_broker = broker_url(args.broker.as_deref(), config.as_ref())?;
    let store = args.target.store.with_config(config.as_ref());
    let role = if args.dry_run { Role::Reader } else { Role::Operator };
    let access = Access { url: &url, store: &store, label: DatabaseLabel::ONLY, role, failed };
    access
        .run("finishing the current batch", async |admin, stop| {
            let connect = connect_to_queues(given_broker.as_deref(), &url);
            let broker = unless_stopped(stop, "the broker", connect).await?;
            let erasure = erase(args, admin, broker.as_deref(), stop).await?;
            let at_broker = match (&given_broker, &broker) {
                (None, _) => Some(UNKNOWN_BROKER),
                (Some(_), None) => Some(AT_BROKER),
                (Some(_), Some(_)) => None,
            };
            Ok(report(args, &erasure, &Vec::from_iter(at_broker.into_iter().chain(REMAINS))))
        })
        .await
}

/// Connects only to a broker whose queues are tables. A PostgreSQL database may be its own broker.
async fn connect_to_queues(
    given: Option<&str>,
    database: &str,
) -> Result<Option<Arc<dyn Broker>>, CommandError> {
    let own_queues = (cfg!(feature = "pgqueue") && database.starts_with("postgres")).then_some(database);
    match given.or(own_queues) {
        Some(url) if url.starts_with("postgres") || url.starts_with("sqlqueue:") => {
            connect_to_broker(url).await.map(Some)
        }
        _ => Ok(None),
    }
}

/// Returns what it has deleted, or else what it has found.
async fn erase(
    args: &EraseArgs,
    admin: &Admin,
    broker: Option<&dyn Broker>,
    stop: &CancellationToken,
) -> Result<Erasure, CommandError> {
    let printer = output::Progress::new();
    let progress = |events| printer.report(|| format!("searched {} of the outbox", counted(events, "event")));
    let eraser = Eraser { admin, broker, key: &args.key, progress: &progress };
    if args.force && !args.dry_run {
        let recording = audit::record(admin, &Operation::ForcedErase(&args.key), false, stop).await?;
        return eraser.erase_all(recording).await.map_err(unfinished);
    }
    let plan = eraser.plan(stop).await.map_err(unfinished)?;
    if args.dry_run || plan.unhandled() > 0 {
        return Ok(plan);
    }
    let recording = audit::record(admin, &Operation::Erase(&args.key), false, stop).await?;
    eraser.erase_handled(plan, recording).await.map_err(unfinished)
}

fn unfinished(error: EraseError) -> CommandError {
    CommandError::context_or(
        "the erasure is incomplete",
        "fix the cause named above, then run the command again",
    )(error)
}

fn report(args: &EraseArgs, erasure: &Erasure, remains: &[(&str, &str)]) -> u8 {
    let is_unconfirmed = erasure.unhandled() > 0 && !args.force;
    let is_erased = !args.dry_run && !is_unconfirmed;
    let unhandled = counted(erasure.unhandled(), "unhandled message");
    if !args.target.json {
        print_counts(erasure);
    }
    let refusal = (is_unconfirmed && !args.dry_run)
        .then(|| format!("the key has {unhandled}, so nothing was deleted; {CONFIRM}"));
    let code = if refusal.is_some() { exit::FAILED } else { exit::OK };
    if args.target.json {
        let object = json!({
            "erased": is_erased,
            "publishedEvents": erasure.published.len(),
            "unpublishedEvents": erasure.unpublished.len(),
            "scheduledEvents": erasure.scheduled,
            "queuedMessages": erasure.queued,
            "storedMessages": erasure.stored,
            "errorTexts": erasure.error_texts,
            "remains": Vec::from_iter(remains.iter().map(|(kind, what)| json!({ "kind": kind, "what": what }))),
        });
        output::out(exit::with_result(object, None, refusal.as_deref(), code));
    } else if let Some(refusal) = refusal {
        output::err(format!("error: {refusal}"));
    } else {
        output::out(match (is_erased, is_unconfirmed) {
            (true, _) => "\nerased them; these remain:".to_owned(),
            (false, true) => format!(
                "\ndry run: nothing was deleted, and {unhandled} would need --force; these would remain:"
            ),
            (false, false) => "\ndry run: nothing was deleted; these would remain:".to_owned(),
        });
        remains.iter().for_each(|(_, what)| output::out(format!("  {what}")));
    }
    code
}

fn print_counts(erasure: &Erasure) {
    let rows = [
        ("published events", Some(erasure.published.len() as u64), "-"),
        ("scheduled events", Some(erasure.scheduled), "unhandled"),
        ("unpublished events", Some(erasure.unpublished.len() as u64), "unhandled"),
        ("messages in queues", erasure.queued, "unhandled"),
        ("waiting messages and dead letters", Some(erasure.stored), "unhandled"),
        ("error texts of unknown keys", Some(erasure.error_texts), "-"),
    ];
    let rows = rows
        .into_iter()
        .filter_map(|(what, count, state)| Some([what.to_owned(), count?.to_string(), state.to_owned()]));
    print_table(["WHAT", "COUNT", "STATE"], rows);
}
