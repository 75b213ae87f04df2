//! `consumer rebuild`.

use std::time::Instant;

use aftercommit::admin::driver::{RebuildError, RebuildProgress};
use aftercommit::admin::{Admin, Operation, Rebuild};
use aftercommit::core::ConsumerName;
use aftercommit::core::driver::inert;
use aftercommit_diagnostics::command::CommandError;
use parking_lot::Mutex;
use serde_json::json;
use tokio_util::sync::CancellationToken;

use crate::args::consumer::RebuildArgs;
use crate::config::{broker_url, missing_url};
use crate::database::connect_to_broker;
use crate::output::PROGRESS_INTERVAL;
use crate::table::printable;
use crate::{audit, exit, output};

pub(super) async fn run(
    args: &RebuildArgs,
    consumer: &ConsumerName,
    admin: &Admin,
) -> Result<u8, CommandError> {
    let config = args.target.connection.load()?;
    let url = broker_url(args.broker.as_deref(), config.as_ref())?.ok_or_else(|| missing_url("broker"))?;
    let broker = connect_to_broker(&url).await?;
    let mut rebuild = Rebuild::new(consumer.clone(), args.table.clone());
    rebuild.timeout = args.wait;
    rebuild.allows_triggers = args.allow_triggers;
    let name = printable(consumer.as_str());
    admin.check_rebuild(&*broker, &rebuild).await.map_err(|error| failed(&name, error))?;

    let recording =
        audit::record(admin, &Operation::Rebuild(&rebuild), false, &CancellationToken::new()).await?;
    let shown_at = Mutex::new(None);
    let rebuilt = admin.rebuild(&*broker, &rebuild, recording, |progress| show(progress, &shown_at)).await;
    let records = rebuilt.map_err(|error| failed(&name, error))?;
    let is_paused = admin.control().pauses(Some(consumer)).await.is_ok_and(|pauses| !pauses.is_empty());
    if args.target.json {
        output::out(
            json!({ "consumer": consumer.as_str(), "tables": args.table, "messages": records, "paused": is_paused }),
        );
    } else {
        let when = if is_paused { "once it is resumed" } else { "next" };
        output::out(format!(
            "emptied {}; {name} handles its {records} messages again {when}, and `consumer list` shows its lag",
            printable(&args.table.join(", "))
        ));
    }
    Ok(exit::OK)
}

fn show(progress: RebuildProgress, shown_at: &Mutex<Option<Instant>>) {
    let mut shown_at = shown_at.lock();
    if shown_at.is_some_and(|time| time.elapsed() < PROGRESS_INTERVAL) {
        return;
    }
    *shown_at = Some(Instant::now());
    match progress {
        RebuildProgress::Pausing(instances) => {
            output::err(format!("instances that have yet to pause: {instances}"))
        }
        RebuildProgress::Resetting(records) => output::err(format!("inbox records reset so far: {records}")),
        _ => {}
    }
}

fn failed(name: &str, error: RebuildError) -> CommandError {
    match error {
        RebuildError::Refused(reason) => CommandError::failed(
            format!("{name} cannot be rebuilt: {}", inert(&reason)),
            "nothing was deleted",
        ),
        RebuildError::Unfinished(_) => CommandError::new(error, Some("run the command again")),
        _ => CommandError::context_or(
            format!("failed to rebuild {name}, and deleted nothing"),
            "fix the cause named above",
        )(error),
    }
}
