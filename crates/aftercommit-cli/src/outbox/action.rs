//! `outbox retry`, `discard` and `cancel`.

use aftercommit::admin::driver::EventAction;
use aftercommit::admin::{Admin, Operation};
use aftercommit::outbox::admin::{Batch, OutboxFilter, Status};
use aftercommit_diagnostics::command::CommandError;
use time::OffsetDateTime;
use tokio_util::sync::CancellationToken;

use super::report::Report;
use super::scheduled::{Found, find};
use super::{NOT_FOUND, failed};
use crate::args::outbox::ActionArgs;
use crate::table::{or_dash, to_the_second};
use crate::{audit, shell};

pub(super) async fn run(
    action: EventAction,
    args: &ActionArgs,
    filter: OutboxFilter,
    admin: &Admin,
    stop: &CancellationToken,
) -> Result<u8, CommandError> {
    let mut report =
        Report::new(args, if action == EventAction::DiscardPending { EventAction::Discard } else { action });
    let mut pending = filter.clone();
    pending.status = Some(Status::Pending);
    let recording = audit::record(admin, &Operation::Events(action, &filter), args.dry_run, stop).await?;
    let batch = Batch { filter, after: 0, limit: report.remaining(), dry_run: args.dry_run };
    let done =
        recording.run(admin.change_events(action, batch, &recording, |entry| report.done(entry))).await;
    let done = done
        .map_err(failed)
        .and_then(|is_complete| if is_complete { Ok(()) } else { Err(CommandError::Interrupted) });
    let skip_reason = match &args.filter.id {
        Some(id) if done.is_ok() && report.is_empty() => {
            Some(reason(action, args, find(admin.outbox(), id).await.map_err(failed)?))
        }
        _ => None,
    };
    if action == EventAction::Discard && args.filter.id.is_none() && done.is_ok() {
        // The events are already discarded, so a failure to count the others must not hide that.
        let groups = admin.outbox().stats(&pending).await;
        report.skipped_pending = groups.ok().map(|groups| groups.iter().map(|group| group.events).sum());
    }
    Ok(report.finish(done.err().as_ref(), skip_reason))
}

/// Why the event named by `--id` was not changed.
fn reason(action: EventAction, args: &ActionArgs, found: Option<Found>) -> String {
    let Some(Found { entry, is_scheduled, .. }) = found else { return NOT_FOUND.to_owned() };
    let command = |verb| shell::outbox(&args.events.store, verb);
    match entry.status {
        _ if is_scheduled && action != EventAction::Cancel => format!(
            "the event is scheduled for {}; {} deletes it",
            or_dash(to_the_second(entry.next_attempt_at)),
            command("cancel")
        ),
        Status::Pending | Status::Failed if !is_scheduled && action == EventAction::Cancel => format!(
            "the event is already in the outbox; {} deletes it until a relay claims it",
            command("discard")
        ),
        Status::Published => {
            format!("the event was already published at {}", or_dash(to_the_second(entry.published_at)))
        }
        Status::Processing if entry.held_until.is_some_and(|until| until < OffsetDateTime::now_utc()) => {
            format!(
                "the event's claim expired at {}; start a relay to publish it",
                or_dash(to_the_second(entry.held_until))
            )
        }
        Status::Processing => format!(
            "a relay has claimed the event until {}; check it again after that",
            or_dash(to_the_second(entry.held_until))
        ),
        Status::Pending | Status::Failed => {
            "the event does not match the other options, or another process had locked it; check it again"
                .to_owned()
        }
    }
}
